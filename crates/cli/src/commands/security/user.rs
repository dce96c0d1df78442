//! `tidelog user`

use std::io::{self, IsTerminal, Read};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_toolkit::admin::{AdminExt as _, Password, non_empty, secret_of};
use tidelog_types::UserName;

use super::common::{CommonFlags, warn};
use crate::args::BYTE_ORDER_MARK;
use crate::commands::delete::DeleteFlags;
use crate::commands::each::Undo;
use crate::commands::{Effect, run_interruptible};
use crate::exit::Failure;
use crate::output::{self, Columns};

/// Maximum size of a password on standard input, in bytes. Brokers have a lower limit.
const MAX_INPUT_BYTES: u64 = 4096;

/// `tidelog user …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a user, and print its new password once
    Create(PasswordFlags),
    /// Replace a user's password, and print the new one once
    Password(PasswordFlags),
    /// Set the vhost that a user's new AMQP connections get when they ask for /
    RootVhost {
        /// User name
        #[arg(value_parser = UserName::local)]
        user: UserName,
        /// The vhost; / removes the setting
        vhost: String,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// Delete users with their credentials, rules and quotas; asks for confirmation on a terminal
    Delete {
        /// Users to delete
        #[arg(required = true)]
        users: Vec<String>,
        #[command(flatten)]
        delete: DeleteFlags,
    },
    /// List users
    List(CommonFlags),
    /// Show the user and the teams as which this command logs in
    Whoami(CommonFlags),
}

/// Flags of the commands that set a password.
#[derive(Debug, Args)]
pub(crate) struct PasswordFlags {
    /// User name: 1 to 128 characters from a-z A-Z 0-9 . _ @ -
    #[arg(value_parser = UserName::local)]
    user: UserName,
    /// Read a password of 12 to 255 bytes from standard input, instead of generating one
    #[arg(long)]
    password_stdin: bool,
    /// Set no password; the user logs in with a certificate or token
    #[arg(long, conflicts_with = "password_stdin")]
    no_password: bool,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Serialize)]
struct ShownPassword<'a> {
    user: &'a str,
    password: Option<&'a str>,
}

#[derive(Serialize)]
struct ShownUser {
    user: String,
    mechanisms: Vec<String>,
    has_imported_password: bool,
    root_vhost: Option<String>,
}

#[derive(Serialize)]
struct ShownRoot<'a> {
    user: &'a str,
    root_vhost: &'a str,
}

#[derive(Serialize)]
struct ShownLogin {
    user: Option<String>,
    teams: Vec<String>,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Create(flags) | Command::Password(flags) => {
            let chosen = flags.password_stdin.then(read_password).transpose()?;
            let is_new = matches!(command, Command::Create(_));
            run_interruptible(Effect::Changes, set_password(flags, chosen.as_deref(), is_new))
        }
        Command::RootVhost { user, vhost, common } => {
            run_interruptible(Effect::Changes, set_root_vhost(common, user.as_str(), vhost))
        }
        Command::Delete { users, delete } => {
            delete.confirm("user", users, "its tokens, access keys, rules and quota")?;
            run_interruptible(Effect::Changes, delete.run("user", users, delete_user))
        }
        Command::List(flags) => run_interruptible(Effect::Reads, list(flags)),
        Command::Whoami(flags) => run_interruptible(Effect::Reads, whoami(flags)),
    }
}

async fn whoami(flags: &CommonFlags) -> Result<()> {
    let rights = flags
        .connect
        .admin()
        .await?
        .tools()
        .own_rights(None, None)
        .await?;
    let shown = ShownLogin {
        user: non_empty(rights.user),
        teams: rights.teams,
    };
    output::show(flags.format(), &shown, |_| {
        let mut columns = Columns::new(&["USER", "TEAMS"]);
        let user = shown.user.as_deref().unwrap_or("(no login)");
        columns.row([user.to_owned(), shown.teams.join(", ")]);
        columns
    })
}

fn read_password() -> Result<String> {
    if io::stdin().is_terminal() {
        let text = "cannot read the password from a terminal, where typing is visible; pipe the password in, or \
             redirect standard input from a file";
        return Err(Failure::usage(text).into());
    }
    let mut text = String::new();
    let read = io::stdin().take(MAX_INPUT_BYTES).read_to_string(&mut text);
    read.context("cannot read the password from standard input as UTF-8")?;
    // Dropping the mark would make this very file fail as a password in other clients.
    if text.starts_with(BYTE_ORDER_MARK) {
        let text = "the password begins with an invisible byte order mark; save the password file as UTF-8 \
             without BOM";
        return Err(Failure::usage(text).into());
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

async fn set_password(flags: &PasswordFlags, chosen: Option<&str>, is_new: bool) -> Result<()> {
    let password = match chosen {
        Some(chosen) => Password::Chosen(chosen),
        None if flags.no_password => Password::None,
        None => Password::Random,
    };
    let (admin, user) = (flags.common.connect.admin().await?, flags.user.as_str());
    let (changed, verb) = if is_new {
        (admin.tools().create_user(user, password).await?, "created")
    } else {
        (admin.tools().set_password(user, password).await?, "changed")
    };
    let detail = match password {
        Password::Random => "the new password is shown only once",
        Password::Chosen(_) => "the given password is set",
        Password::None => "no password is set",
    };
    let secret = secret_of(&changed);
    let shown = ShownPassword {
        user,
        password: secret,
    };
    let sentence = format!("user {user} {verb}; {detail}");
    flags.common.done(shown, &sentence, secret, &changed)
}

async fn set_root_vhost(flags: &CommonFlags, user: &str, root_vhost: &str) -> Result<()> {
    let receipt = flags
        .connect
        .admin()
        .await?
        .tools()
        .set_root_vhost(user, root_vhost)
        .await?;
    let sentence = format!("new connections of user {user} to / get the vhost {root_vhost}");
    flags.done(ShownRoot { user, root_vhost }, &sentence, None, &receipt)
}

async fn delete_user(admin: &Admin, user: &str) -> Result<Option<Undo>> {
    warn(&admin.tools().delete_user(user).await?);
    Ok(None)
}

async fn list(flags: &CommonFlags) -> Result<()> {
    let users = flags
        .connect
        .admin()
        .await?
        .tools()
        .list_users()
        .await?
        .into_iter();
    let shown = users.map(|user| ShownUser {
        user: user.user,
        mechanisms: user.mechanisms,
        has_imported_password: user.has_imported_password,
        root_vhost: non_empty(user.root_vhost),
    });
    let shown: Vec<_> = shown.collect();
    output::show(flags.format(), &shown, |_| {
        let mut columns = Columns::new(&["USER", "PASSWORD", "ROOT-VHOST"]);
        for user in &shown {
            let mechanisms = (!user.mechanisms.is_empty()).then(|| user.mechanisms.join(","));
            let password = mechanisms.or_else(|| user.has_imported_password.then(|| "imported".to_owned()));
            columns.row([
                user.user.clone(),
                output::or_dash(password),
                output::or_dash(user.root_vhost.clone()),
            ]);
        }
        columns
    })
}
