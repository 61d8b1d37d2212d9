//! Counting with valgrind: callgrind for instructions, dhat for allocations.

use std::path::Path;
use std::process::Command;

use super::InstructionCountError;
use super::baseline::InstructionAndAllocCounts;

/// Each benchmark case runs with a short and a long iteration count. Subtracting the results cancels out its set-up.
const SHORT_RUN_ITERATIONS: u64 = 50;
const LONG_RUN_ITERATIONS: u64 = 250;

/// Counts the instructions and allocations of one iteration of a benchmark case.
pub(super) fn cost(
    program: &Path,
    case: &str,
) -> Result<InstructionAndAllocCounts, InstructionCountError> {
    Ok(InstructionAndAllocCounts {
        instructions: count_per_iteration(program, case, instructions)?,
        allocations: count_per_iteration(program, case, allocations)?,
    })
}

fn count_per_iteration(
    program: &Path,
    case: &str,
    count: fn(&Path, &str, u64) -> Result<u64, InstructionCountError>,
) -> Result<u64, InstructionCountError> {
    let many = count(program, case, LONG_RUN_ITERATIONS)?;
    let few = count(program, case, SHORT_RUN_ITERATIONS)?;
    let times = LONG_RUN_ITERATIONS - SHORT_RUN_ITERATIONS;
    Ok((many.saturating_sub(few) + times / 2) / times)
}

fn instructions(program: &Path, case: &str, times: u64) -> Result<u64, InstructionCountError> {
    let tool = ["--tool=callgrind", "--callgrind-out-file=/dev/null"];
    let text = run_valgrind(&tool, program, case, times)?;
    number_after(&text, "Collected :").ok_or(InstructionCountError::NoCount("instructions", text))
}

fn allocations(program: &Path, case: &str, times: u64) -> Result<u64, InstructionCountError> {
    let tool = ["--tool=dhat", "--dhat-out-file=/dev/null"];
    let text = run_valgrind(&tool, program, case, times)?;
    let blocks = text
        .lines()
        .find_map(|line| line.split_once("Total:"))
        .and_then(|(_, rest)| number_after(rest, " in "));
    blocks.ok_or(InstructionCountError::NoCount("allocations", text))
}

/// Runs a case under a valgrind tool, and returns the tool's report.
fn run_valgrind(
    tool: &[&str],
    program: &Path,
    case: &str,
    times: u64,
) -> Result<String, InstructionCountError> {
    let output = Command::new("valgrind")
        .args(tool)
        .arg(program)
        .args([case, &times.to_string()])
        .output()
        .map_err(|error| InstructionCountError::NoProgram("valgrind", error))?;
    let report = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        Ok(report)
    } else {
        Err(InstructionCountError::Failed {
            program: "valgrind",
            output: report,
        })
    }
}

/// Parses the number that follows `words` in `text`, ignoring commas between its digits.
fn number_after(text: &str, words: &str) -> Option<u64> {
    let (_, rest) = text.split_once(words)?;
    let digits: String = rest
        .trim_start()
        .chars()
        .take_while(|character| character.is_ascii_digit() || *character == ',')
        .filter(char::is_ascii_digit)
        .collect();
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::number_after;

    #[test]
    fn counts_are_parsed_from_callgrind_and_dhat_output() {
        let callgrind = "==7== Events    : Ir\n==7== Collected : 1234567\n==7==\n";
        assert_eq!(number_after(callgrind, "Collected :"), Some(1_234_567));
        let dhat = " 1,234 bytes in 5,678 blocks";
        assert_eq!(number_after(dhat, " in "), Some(5_678));
        assert_eq!(number_after("nothing", "Collected :"), None);
    }
}
