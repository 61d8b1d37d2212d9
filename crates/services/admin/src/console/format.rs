//! Formats names, numbers, sizes and times for reading.

use maud::{Markup, html};
use rookery_stanza::date;

/// Turns the name of an operation or a field into a heading: `last_login` becomes "Last login".
pub(super) fn label(name: &str) -> String {
    let name = match name {
        "bytes" => "size",
        "log_out" => "log out everywhere",
        other => other,
    };
    let words = name.split(['_', '.']).map(|word| match word {
        "jid" => "JID",
        "id" => "ID",
        "xml" => "XML",
        "url" => "URL",
        "uri" => "URI",
        "plain" => "PLAIN",
        "fast" => "FAST",
        "scram" => "SCRAM",
        "auth" => "authentication",
        "motd" => "message of the day",
        "vcard" => "vCard",
        "shut" => "closed gates",
        other => other,
    });
    let mut text = words.collect::<Vec<_>>().join(" ");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Shows the parts of a help text that are in backticks as code.
pub(super) fn with_code(text: &str) -> Markup {
    html! {
        @for (part, is_code) in text.split('`').zip([false, true].into_iter().cycle()) {
            @if is_code { code { (part) } } @else { (part) }
        }
    }
}

/// Writes a natural number with commas between its thousands.
pub(super) fn grouped(number: impl ToString) -> String {
    let mut text = number.to_string();
    for index in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(index, ',');
    }
    text
}

/// Writes a measurement, with one decimal if it is small.
pub(super) fn number(value: f64) -> String {
    // An empty sum is -0.
    let value = value.abs();
    if value < 10.0 {
        format!("{value:.1}").trim_end_matches(".0").to_owned()
    } else {
        grouped(value.round())
    }
}

pub(super) fn percent(value: f64) -> String {
    number(value) + "%"
}

pub(super) fn millis(value: f64) -> String {
    number(value) + " ms"
}

pub(super) fn bytes(mut value: f64) -> String {
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            return format!("{} {unit}", number(value));
        }
        value /= 1024.0;
    }
    number(value) + " TiB"
}

/// Writes a time as `2030-01-31T12:00:00Z`.
fn timestamp(unix_millis: u64) -> String {
    date::format(i64::try_from(unix_millis / 1000 * 1000).unwrap_or(i64::MAX))
}

/// The time of day in UTC, as `12:00:00`.
pub(super) fn time_of_day(unix_millis: u64) -> String {
    timestamp(unix_millis)
        .get(11..19)
        .unwrap_or_default()
        .to_owned()
}

/// Shows a time relative to `now`, or its date if it is over a month away. The tooltip has the exact time.
pub(super) fn time(unix_millis: u64, now: u64) -> Markup {
    let (exact, minutes) = (
        timestamp(unix_millis),
        (now.abs_diff(unix_millis) + 30_000) / 60_000,
    );
    let relative = |count: u64, unit: &str| {
        if unix_millis > now {
            format!("in {count} {unit}")
        } else {
            format!("{count} {unit} ago")
        }
    };
    let text = match minutes {
        0 => relative(now.abs_diff(unix_millis) / 1000, "s"),
        1..90 => relative(minutes, "min"),
        90..2880 => relative((minutes + 30) / 60, "hours"),
        2880..44_640 => relative((minutes + 720) / 1440, "days"),
        _ => exact.get(..10).unwrap_or_default().to_owned(),
    };
    html! { time datetime=(exact) title=(exact.replace('T', " ").replace('Z', " UTC")) { (text) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_sizes_are_short() {
        assert_eq!(
            [0.0, 2.54, 999.0, 1000.0, 1_234_567.0].map(number),
            ["0", "2.5", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            [0.0, 1536.0, 52_428_800.0].map(bytes),
            ["0 B", "1.5 KiB", "50 MiB"]
        );
    }

    #[test]
    fn near_times_are_relative_and_far_ones_are_dates() {
        for (at, now, text) in [
            (0, 300_000, ">5 min ago<"),
            (7_199_000, 0, ">in 2 hours<"),
            (0, 9_000_000_000, ">1970-01-01<"),
        ] {
            assert!(time(at, now).into_string().contains(text), "{text}");
        }
    }
}
