//! The word list of `CONTRIBUTING.md`: words and type names that make a reader read twice.

/// Refused anywhere in comments and pages, because they hide who acts or what happens.
const REFUSED: &[&str] = &["told", "said", "heard", "somebody", "whoever", "what became of"];

/// Refused as the first words of a comment, which then has no subject.
const REFUSED_OPENINGS: &[&str] = &["What", "Who", "Whom", "Whose", "Of", "The same"];

/// Refused type names that do not end in "ed" or "ing".
const REFUSED_TYPES: &str = "Begun Broken Brought Built Done Driven Ears Forgotten Found Given Gone Heard Held \
    Kept Known Left Made Office Said Seen Sent Shown Spoken Taken Told Untold What Who Why";

/// Type names that end like a participle but are ordinary nouns.
const NOUNS: &[&str] = &[
    "Encoding", "Feed", "Framing", "Need", "Reading", "Seed", "Setting", "Shared",
];

/// Returns the refused words in a line of prose. Code in backticks is ignored.
pub(crate) fn refused_words(line: &str) -> Vec<&'static str> {
    let prose = line.split('`').step_by(2).collect::<Vec<_>>().join(" ");
    let prose = prose
        .to_lowercase()
        .replace(|char: char| !char.is_alphanumeric() && char != '_', " ");
    let prose = format!(" {prose} ");
    let refused = REFUSED
        .iter()
        .filter(|words| prose.contains(&format!(" {words} ")));
    refused.copied().collect()
}

/// Returns the refused opening of a comment's first line, if it has one.
pub(crate) fn refused_opening(first_line: &str) -> Option<&'static str> {
    let opens_with = |opening: &&str| {
        let rest = first_line.trim_start().strip_prefix(*opening);
        rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
    };
    REFUSED_OPENINGS.iter().copied().find(opens_with)
}

/// Returns the name of the type that a line of code defines, if that name is refused.
pub(crate) fn refused_type(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
    words
        .next()
        .filter(|word| ["struct", "enum", "trait", "type"].contains(word))?;
    let name = words.next()?.split(|char: char| !char.is_alphanumeric()).next()?;
    let is_one_word = name.chars().skip(1).all(char::is_lowercase);
    let is_participle = (name.ends_with("ed") || name.ends_with("ing")) && !NOUNS.contains(&name);
    let is_listed = REFUSED_TYPES.split_whitespace().any(|refused| refused == name);
    (is_one_word && (is_participle || is_listed)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_outside_code_are_refused() {
        assert_eq!(refused_words("Whoever waits is told."), ["told", "whoever"]);
        assert_eq!(refused_words("It reports what became of it."), ["what became of"]);
        assert!(refused_words("Unheard of: `told`, and is_told.").is_empty());
    }

    #[test]
    fn comment_must_open_with_subject_or_verb() {
        assert_eq!(refused_opening(" What a member owns."), Some("What"));
        assert_eq!(refused_opening("The same, awaited."), Some("The same"));
        assert_eq!(refused_opening("Offset of the batch."), None);
    }

    #[test]
    fn bare_participles_are_refused_as_types() {
        assert_eq!(refused_type("pub(crate) struct Fetched<B> {"), Some("Fetched"));
        assert_eq!(refused_type("    enum Told {"), Some("Told"));
        for line in [
            "struct PartitionFetched;",
            "pub struct Feed {",
            "let a = Told::new();",
        ] {
            assert_eq!(refused_type(line), None, "{line}");
        }
    }
}
