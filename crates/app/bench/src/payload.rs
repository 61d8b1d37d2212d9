//! The payload ("stamp") of each measured stanza: the id of the benchmark run, the sender, a
//! sequence number and the send time.

use memchr::memmem;

/// The payload of a measured stanza, written as fixed-length text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BenchStanzaPayload {
    /// The id of the benchmark run, so that stanzas stored by an earlier run are not counted.
    pub(crate) run_id: u32,
    /// The sender's account index.
    pub(crate) sender: u32,
    /// The stanza's sequence number among those of its sender to this receiver.
    pub(crate) number: u64,
    /// The send time, in nanoseconds since the generator started.
    pub(crate) nanoseconds: u64,
}

/// The length of a benchmark stanza's serialised payload, in bytes.
pub(crate) const LENGTH: usize = 49;

/// Exclusive upper bound of a benchmark run id, which has eight digits.
pub(crate) const RUN_ID_LIMIT: u32 = 100_000_000;

// === impl BenchStanzaPayload ===

impl BenchStanzaPayload {
    /// Appends the payload to `out` as fixed-length text.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        write_field::<8>(b'#', self.run_id.into(), out);
        write_field::<7>(b' ', self.sender.into(), out);
        write_field::<14>(b' ', self.number, out);
        write_field::<16>(b' ', self.nanoseconds, out);
    }

    /// Parses the benchmark payload that follows the start tag `tag` in a stanza. Returns `None` if
    /// it is missing or belongs to another benchmark run.
    pub(crate) fn find(stanza: &[u8], tag: &[u8], run: u32) -> Option<Self> {
        let at = memmem::find(stanza, tag)? + tag.len();
        let stamp = stanza.get(at..at + LENGTH)?.strip_prefix(b"#")?;
        let mut numbers = stamp.split(|&byte| byte == b' ').map(number);
        let stamp = Self {
            run_id: u32::try_from(numbers.next()??).ok()?,
            sender: u32::try_from(numbers.next()??).ok()?,
            number: numbers.next()??,
            nanoseconds: numbers.next()??,
        };
        (stamp.run_id == run).then_some(stamp)
    }
}

/// Writes a number with leading zeros. Under overload, `write!` would take a quarter of the generator's CPU time.
fn write_field<const WIDTH: usize>(separator: u8, mut number: u64, out: &mut Vec<u8>) {
    let mut digits = [b'0'; WIDTH];
    for digit in digits.iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    out.push(separator);
    out.extend_from_slice(&digits);
}

fn number(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0_u64, |number, digit| {
        let digit = digit.checked_sub(b'0').filter(|digit| *digit < 10)?;
        number.checked_mul(10)?.checked_add(u64::from(digit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_found_in_the_stanza_that_carries_it() {
        let stamp = BenchStanzaPayload {
            run_id: 7,
            sender: 12,
            number: 345,
            nanoseconds: 6_789,
        };
        let mut stanza = b"<message><body>".to_vec();
        let before = stanza.len();
        stamp.write(&mut stanza);
        assert_eq!(stanza.len() - before, LENGTH);
        stanza.extend_from_slice(b"xxx</body></message>");
        assert_eq!(BenchStanzaPayload::find(&stanza, b"<body>", 7), Some(stamp));
        assert_eq!(BenchStanzaPayload::find(&stanza, b"<status>", 7), None);
        assert_eq!(
            BenchStanzaPayload::find(&stanza, b"<body>", 8),
            None,
            "of another run"
        );
    }

    #[test]
    fn other_text_is_not_parsed_as_a_stamp() {
        for text in [
            "",
            "#1 2 3 4",
            "a text that is as long as any stamp would be, or longer",
            "#00000007 0000012 0000000000345 -000000000006789x",
        ] {
            let stanza = format!("<body>{text}</body>");
            assert_eq!(
                BenchStanzaPayload::find(stanza.as_bytes(), b"<body>", 7),
                None,
                "{text}"
            );
        }
    }
}
