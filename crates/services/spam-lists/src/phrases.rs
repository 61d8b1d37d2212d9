//! Finds forbidden phrases and URLs in the text of a stanza.

use aho_corasick::AhoCorasick;
use percent_encoding::percent_decode_str;
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaType};
use rookery_xml::Element;
use unicode_normalization::UnicodeNormalization as _;
use unicode_properties::{GeneralCategory, UnicodeGeneralCategory as _};

use crate::files::lines;

/// Maximum total size of the phrases. The automaton takes about 20 times as much memory.
const MAX_BYTES: usize = 4 << 20;

/// The attributes that clients show or open. The others hold ids and protocol words.
const TEXT_ATTRIBUTES: [&str; 13] = [
    "alt", "desc", "href", "jid", "label", "name", "nick", "reason", "src", "target", "title",
    "uri", "url",
];

/// The first letter of the scripts that have no spaces between words, such as Thai and Chinese.
const FIRST_UNSPACED_LETTER: char = '\u{e00}';

/// The folded phrases of a file.
#[derive(Debug)]
pub(crate) struct Phrases(AhoCorasick);

impl Phrases {
    /// Parses a file with one phrase or URL per line.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut phrases = Vec::new();
        for (number, line) in lines(text) {
            if line.contains(|it: char| it.is_control() && !it.is_whitespace()) {
                return Err(format!(
                    "line {number} has a control character; save the file as UTF-8"
                ));
            }
            let folded = fold(line);
            let folded = folded.trim();
            // A link works with either scheme, and mostly without one.
            let url = ["https://", "http://"]
                .iter()
                .find_map(|it| folded.strip_prefix(it));
            let phrase = url.map_or(folded, |it| it.trim_end_matches('/'));
            if phrase.is_empty() {
                return Err(format!(
                    "line {number} has no text, so it would match everything"
                ));
            }
            phrases.push(phrase.to_owned());
        }
        if phrases.iter().map(String::len).sum::<usize>() > MAX_BYTES {
            return Err(format!("the phrases exceed {} MiB", MAX_BYTES >> 20));
        }
        AhoCorasick::new(phrases)
            .map(Self)
            .map_err(|error| error.to_string())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.patterns_len()
    }

    /// Whether a payload, or the nickname that a presence asks for, has a phrase.
    pub(crate) fn are_in(&self, stanza: &Stanza) -> bool {
        let is_available = stanza.kind == StanzaType::Presence(PresenceType::Available);
        let nick = stanza
            .to
            .as_ref()
            .and_then(Jid::resource)
            .filter(|_| is_available);
        // A payload that cannot be parsed could hide anything.
        let Ok(payloads) = stanza.children() else {
            return true;
        };
        nick.is_some_and(|it| self.are_in_text(it))
            || (payloads.iter()).any(|it| self.are_in_content(it) || self.are_in_attributes(it))
    }

    /// Markup can stand within a word or between two, so this reads it both ways.
    fn are_in_content(&self, element: &Element) -> bool {
        let has_phrase = |separator| {
            let mut text = String::new();
            element.write_all_text(separator, &mut text);
            self.are_in_text(&text)
        };
        has_phrase("") || element.children().next().is_some() && has_phrase(" ")
    }

    fn are_in_attributes(&self, element: &Element) -> bool {
        let mut values = TEXT_ATTRIBUTES
            .iter()
            .filter_map(|it| element.attribute(it));
        values.any(|it| self.are_in_text(it))
            || element.children().any(|it| self.are_in_attributes(it))
    }

    fn are_in_text(&self, text: &str) -> bool {
        let text = fold(text);
        let is_letter = |it: Option<char>| {
            it.is_some_and(|it| it.is_alphabetic() && it < FIRST_UNSPACED_LETTER)
        };
        let is_within_word = |at| {
            (text.split_at_checked(at)).is_some_and(|(before, after)| {
                is_letter(before.chars().next_back()) && is_letter(after.chars().next())
            })
        };
        let mut found = self.0.find_overlapping_iter(&text);
        found.any(|it| !is_within_word(it.start()) && !is_within_word(it.end()))
    }
}

/// Removes the differences that a reader overlooks: percent-encoding, compatibility forms, case, accents, invisible
/// characters and the amount of white space.
fn fold(text: &str) -> String {
    let text = percent_decode_str(text).decode_utf8_lossy();
    let mut folded = String::with_capacity(text.len());
    let mut push = |it: char| match it {
        _ if it.is_whitespace() || it == '\u{2800}' => {
            if !folded.ends_with(' ') {
                folded.push(' ');
            }
        }
        // Browsers take the ideographic full stop for a dot (RFC 3490 §3.1).
        '\u{3002}' => folded.push('.'),
        _ => folded.push(it),
    };
    if text.is_ascii() {
        text.chars().for_each(|it| push(it.to_ascii_lowercase()));
    } else {
        let visible = text.nfkd().filter(|it| !is_ignored(*it));
        // The detour through upper case also folds "ß" and the final sigma.
        let lower = visible
            .flat_map(char::to_lowercase)
            .flat_map(char::to_uppercase)
            .flat_map(char::to_lowercase);
        lower.nfc().for_each(push);
    }
    folded
}

/// Whether a character is invisible, or an accent. The marks of scripts that write vowels with them are kept.
fn is_ignored(character: char) -> bool {
    matches!(character,
        '\u{300}'..='\u{36f}' | '\u{1ab0}'..='\u{1aff}' | '\u{1dc0}'..='\u{1dff}' | '\u{20d0}'..='\u{20ff}' | '\u{fe20}'..='\u{fe2f}'
        // Fillers and variation selectors.
        | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0000}'..='\u{e0fff}'
    ) || !character.is_whitespace()
        && matches!(
            character.general_category(),
            GeneralCategory::Format | GeneralCategory::Control
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\u{feff}# chat\r\nCheap  Pills\r\n\r\n https://spam.example/ \nстраховка\n赌场\nstraße #1\nchat\n";

    fn forbids(phrases: &Phrases, xml: &str) -> bool {
        phrases.are_in(&Stanza::parse_trusted(xml.to_owned().into()).unwrap())
    }

    fn body(text: &str) -> String {
        format!("<message type='chat'><body>{text}</body></message>")
    }

    #[test]
    fn a_disguised_phrase_is_found() {
        let phrases = Phrases::parse(FILE).unwrap();
        for text in [
            "buy CHEAP\n pills!",
            "ｃｈｅａｐ\u{a0}𝐩𝐢𝐥𝐥𝐬",
            "che\u{200b}ap pi\u{ad}l\u{fe0f}l\u{3164}s",
            "chéap pi\u{336}lls",
            "&#99;heap&#x20;<![CDATA[pil]]>ls",
            "http://www.SPAM.example?a",
            "sp%61m\u{3002}example",
            "СТРАХОВКА",
            "最好的赌场在这里",
            "STRASSE #1",
        ] {
            assert!(forbids(&phrases, &body(text)), "{text}");
        }
    }

    #[test]
    fn parts_of_words_and_protocol_words_are_allowed() {
        let phrases = Phrases::parse(FILE).unwrap();
        for xml in [
            &body("chatter at nospam.example about cheap pillsbury, 100% in straße"),
            "<message to='a@b/chat'><a xmlns='chat' id='chat' type='chat'><chat/></a></message>",
            "<presence to='room@b/chat' type='unavailable'/>",
        ] {
            assert!(!forbids(&phrases, xml), "{xml}");
        }
    }

    #[test]
    fn a_phrase_is_found_wherever_a_user_would_see_it() {
        let phrases = Phrases::parse(FILE).unwrap();
        let html = |it| {
            format!(
                "<message><html xmlns='http://jabber.org/protocol/xhtml-im'><body>{it}</body></html></message>"
            )
        };
        for xml in [
            &html("ch<b>ea</b>p <i>pi</i>lls"),
            &html("<p>cheap</p><p>pills</p>"),
            &html("<a href='https://spam.example/a'>here</a>"),
            "<message><body>hello</body><body xml:lang='de'>cheap pills</body></message>",
            "<message><x xmlns='jabber:x:oob'><url>http://spam.example/a.png</url></x></message>",
            "<message><x xmlns='jabber:x:conference' jid='a@b' reason='cheap pills'/></message>",
            "<message><x xmlns='http://jabber.org/protocol/muc#user'><invite><reason>cheap pills</reason></invite></x></message>",
            "<presence type='subscribe'><status>cheap pills</status></presence>",
            "<presence><nick xmlns='http://jabber.org/protocol/nick'>cheap pills</nick></presence>",
            "<presence to='room@b/Cheap Pills'/>",
            "<iq type='set' id='1'><subscribe xmlns='urn:xmpp:mucsub:0' nick='cheap pills'/></iq>",
        ] {
            assert!(forbids(&phrases, xml), "{xml}");
        }
    }

    #[test]
    fn a_line_that_is_no_phrase_is_named() {
        for line in ["https://", "\u{200b}", "a\0b\0"] {
            let error = Phrases::parse(&format!("a\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2 "), "{error}");
        }
    }

    #[test]
    fn each_of_ten_thousand_phrases_is_found() {
        let lines: Vec<_> = (0..10_000).map(|it| format!("offer {it} now")).collect();
        let phrases = Phrases::parse(&lines.join("\n")).unwrap();
        assert!(lines.iter().all(|it| phrases.are_in_text(it)));
        assert!(!phrases.are_in_text(&"offer 10000 now ".repeat(10_000)));
    }
}
