//! The flags that `queue create` and `queue alter` share. They come from the table of settings.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use tidelog_toolkit::queue::QueueOptions;
use tidelog_toolkit::settings::help;
use tidelog_types::setting::queue::SETTINGS;
use tidelog_types::setting::{FlagForm, Kind, Setting, ShortOption};

use crate::commands::topic::name_and_value;

const CONFIG: &str = "config";

/// The settings on a command line. Only a new queue has a flag for its start.
#[derive(Debug)]
pub(super) struct OptionFlags<const IS_NEW: bool>(pub(super) QueueOptions);

impl<const IS_NEW: bool> Args for OptionFlags<IS_NEW> {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new(CONFIG)
            .short('c')
            .long(CONFIG)
            .value_name("NAME=VALUE")
            .value_parser(name_and_value)
            .action(ArgAction::Append)
            .help("Queue config by its name, e.g. share.partition.max.record.locks=10000; repeatable");
        command
            .args(options(IS_NEW).flat_map(|(setting, option)| flags(setting, option)))
            .arg(config)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_NEW: bool> FromArgMatches for OptionFlags<IS_NEW> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let short =
            options(IS_NEW).filter_map(|(setting, option)| Some((setting.name, text(matches, option)?)));
        let configs = matches.get_many::<(String, String)>(CONFIG);
        Ok(Self(QueueOptions {
            short: short.collect(),
            configs: configs.into_iter().flatten().cloned().collect(),
        }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn options(is_new: bool) -> impl Iterator<Item = (&'static Setting, ShortOption)> {
    SETTINGS
        .options()
        .filter(move |(setting, _)| is_new || setting.kind != Kind::Start)
}

fn flags(setting: &Setting, option: ShortOption) -> Vec<Arg> {
    let flag = Arg::new(option.flag).long(option.flag).help(help(setting));
    match option.form {
        FlagForm::Value(placeholder) => {
            let action = if setting.kind == Kind::List {
                ArgAction::Append
            } else {
                ArgAction::Set
            };
            let flag = flag.value_name(placeholder).action(action);
            vec![flag.allow_hyphen_values(setting.kind == Kind::Start)]
        }
        FlagForm::Switch(opposite, meaning) => vec![
            flag.action(ArgAction::SetTrue).conflicts_with(opposite),
            Arg::new(opposite)
                .long(opposite)
                .action(ArgAction::SetTrue)
                .help(meaning),
        ],
    }
}

/// Returns the text of an option, if the command line has it.
fn text(matches: &ArgMatches, option: ShortOption) -> Option<String> {
    match option.form {
        FlagForm::Value(_) => {
            let values = matches.get_many::<String>(option.flag)?;
            Some(values.map(String::as_str).collect::<Vec<_>>().join(","))
        }
        FlagForm::Switch(opposite, _) => {
            let is_on = matches.get_flag(option.flag);
            (is_on || matches.get_flag(opposite)).then(|| is_on.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the values of the configs that a command line sets, in the order of their names.
    fn values<const IS_NEW: bool>(line: &str) -> Option<String> {
        let command = OptionFlags::<IS_NEW>::augment_args(Command::new("queue").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).ok()?;
        let OptionFlags(options) = OptionFlags::<IS_NEW>::from_arg_matches(&matches).ok()?;
        Some(
            options
                .to_configs()
                .ok()?
                .into_values()
                .collect::<Vec<_>>()
                .join(" "),
        )
    }

    #[test]
    fn released_flags_set_their_configs() {
        let line = "--dead-letters dead --from -1h --delay 1s --attempts unlimited --fair header:t \
                    --header a=b --subject a.* --subject b --ttl 2s --order key \
                    -c share.partition.max.record.locks=7 --max-priority 9 --lock 3s --no-hold \
                    --max-backoff 5s --backoff 4s";
        assert_eq!(
            values::<true>(line).unwrap(),
            "dead by_duration:PT3600S 1000 -1 header:t a=b a.*,b 2000 key 7 9 3000 false 5000 4000"
        );
        assert_eq!(values::<false>("--hold").unwrap(), "true");
        for bad in [
            "--from latest",
            "--hold --no-hold",
            "--order key --order key",
            "--max-priority 256",
            "--attempts 5000000000",
        ] {
            assert_eq!(values::<false>(bad), None, "{bad}");
        }
    }
}
