//! Random mutations of the corpora of `configuration` and `import`, which `fuzz/run same` does not run under libFuzzer.
//!
//! Without coverage guidance this finds less per second than `fuzz/run 60 configuration`, but it needs no instrumented
//! build of the whole server. The inputs are the same in every run.
#![cfg(test)]

use std::path::{Path, PathBuf};
use std::{fs, panic};

use rookery_fuzz::{configuration, import};

/// Number of inputs: as many as libFuzzer tries in five seconds.
const INPUTS: u32 = 600;
/// Limit on the mutations applied to one input.
const MAX_MUTATIONS: usize = 4;

/// Deterministic random number generator (xorshift).
struct Xorshift(u64);

/// Builds inputs from a target's seeds and dictionary words.
struct Mutator {
    seeds: Vec<Vec<u8>>,
    words: Vec<Vec<u8>>,
}

// === impl Xorshift ===

impl Xorshift {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % u64::try_from(end.max(1)).unwrap()).unwrap()
    }

    fn choose<'a>(&mut self, list: &'a [Vec<u8>]) -> &'a [u8] {
        &list[self.below(list.len())]
    }
}

// === impl Mutator ===

impl Mutator {
    /// Loads the corpus and the dictionary of a target.
    fn of(target: &str) -> Self {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut files: Vec<PathBuf> = fs::read_dir(here.join("corpus").join(target))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        files.sort();
        let dictionary = here.join("dictionaries").join(format!("{target}.dict"));
        let dictionary = fs::read_to_string(dictionary).unwrap();
        let words = dictionary
            .lines()
            .filter_map(|line| line.strip_prefix('"')?.strip_suffix('"'));
        Self {
            seeds: files.iter().map(|file| fs::read(file).unwrap()).collect(),
            words: words
                .map(|word| word.replace("\\\"", "\"").into())
                .collect(),
        }
    }

    /// Returns a random seed with random mutations.
    fn mutated(&self, rng: &mut Xorshift) -> Vec<u8> {
        let mut bytes = rng.choose(&self.seeds).to_vec();
        for _ in 0..=rng.below(MAX_MUTATIONS) {
            let start = rng.below(bytes.len() + 1);
            let end = (start + rng.below(16)).min(bytes.len());
            let piece = match rng.below(6) {
                0 => Vec::new(),
                1 => vec![u8::try_from(rng.below(256)).unwrap()],
                2 => bytes[start..end].repeat(2),
                3 => self.line(rng),
                _ => rng.choose(&self.words).to_vec(),
            };
            bytes.splice(start..end, piece);
        }
        bytes
    }

    /// Returns a random line of a random seed.
    fn line(&self, rng: &mut Xorshift) -> Vec<u8> {
        let other = rng.choose(&self.seeds);
        let lines: Vec<_> = other.split(|&byte| byte == b'\n').collect();
        let line = lines[rng.below(lines.len())];
        [b"\n", line, b"\n"].concat()
    }
}

fn check_mutations(target: &str, check: fn(&[u8])) {
    let mutator = Mutator::of(target);
    let mut rng = Xorshift(0x9E37_79B9_7F4A_7C15);
    for _ in 0..INPUTS {
        let mutated = mutator.mutated(&mut rng);
        let tried = panic::catch_unwind(|| check(&mutated));
        assert!(tried.is_ok(), "{}", String::from_utf8_lossy(&mutated));
    }
}

#[test]
fn mutated_configurations_round_trip_or_report_the_error_location() {
    check_mutations("configuration", configuration::check);
}

#[test]
fn mutated_data_of_other_servers_is_read_the_same_each_time() {
    check_mutations("import", import::check);
}
