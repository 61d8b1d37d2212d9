//! Forbidden words: markers of postponed work.

use crate::finding::CheckViolation;

// The forbidden words are split with `concat!`, so that this file passes its own check.
const DEFERRED_WORK_MARKERS: [&str; 3] = [
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("X", "XX"),
];

/// Third-party files, which are not checked.
const THIRD_PARTY_FILES: [&str; 2] = ["Cargo.lock", "LICENSE"];

/// Reports the forbidden words in a file's text.
pub(super) fn check(path: &str, text: &str) -> Vec<CheckViolation> {
    if THIRD_PARTY_FILES.contains(&path) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (index, line) in text.lines().enumerate() {
        for word in DEFERRED_WORK_MARKERS
            .into_iter()
            .filter(|word| contains_whole_word(line, word))
        {
            findings.push(CheckViolation::line(
                path,
                index,
                format!("{word}: do it now or leave it out"),
            ));
        }
    }
    findings
}

/// Whether `line` contains `word` as a whole word, with no letter, digit or `_` next to it.
fn contains_whole_word(line: &str, word: &str) -> bool {
    let mut rest = line;
    let mut before = None;
    while let Some((head, tail)) = rest.split_once(word) {
        before = head.chars().next_back().or(before);
        if !before.is_some_and(is_word) && !tail.chars().next().is_some_and(is_word) {
            return true;
        }
        before = word.chars().next_back();
        rest = tail;
    }
    false
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::{DEFERRED_WORK_MARKERS, THIRD_PARTY_FILES, check};

    #[test]
    fn deferred_work_markers_match_as_whole_words_only() {
        for word in DEFERRED_WORK_MARKERS {
            assert_eq!(
                check("a.md", &format!("fine\n// {word}: later\n")).len(),
                1,
                "{word}"
            );
            assert_eq!(
                check("a.md", &format!("a{word} {word}b _{word}")).len(),
                0,
                "{word}"
            );
            assert_eq!(check("a.md", &format!("a{word} {word}")).len(), 1, "{word}");
        }
    }

    #[test]
    fn a_finding_names_its_line() {
        let found = check("a.md", &format!("fine\n{}\n", DEFERRED_WORK_MARKERS[0]));
        assert!(found[0].to_string().starts_with("a.md:2: "));
    }

    #[test]
    fn third_party_texts_are_skipped() {
        for path in THIRD_PARTY_FILES {
            assert_eq!(check(path, DEFERRED_WORK_MARKERS[0]).len(), 0);
        }
    }
}
