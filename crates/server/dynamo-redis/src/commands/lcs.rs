//! `LCS`: the longest common subsequence of two strings.

use bytes::Bytes;
use dynamo_datatypes::{Command, CommandError, Outcome};

use super::Planned;
use crate::arguments::Arguments;
use crate::budget::ReplyWork;
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

/// The length of a subsequence. The budget keeps the shorter string far below this type's range.
type Length = u16;

#[derive(Default)]
struct Options {
    wants_length: bool,
    wants_runs: bool,
    with_run_lengths: bool,
    run_length_min: usize,
}

/// Adjacent bytes of the subsequence that are adjacent in both strings too.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    /// Where the run begins in each string.
    starts: [usize; 2],
    length: usize,
}

pub(super) fn lcs(mut arguments: Arguments) -> Planned {
    let reads = vec![(arguments.key()?, Command::Get), (arguments.key()?, Command::Get)];
    let (options, budget) = (Options::read(&mut arguments), arguments.budget);
    let plan = Plan::each(reads, move |outcomes| {
        let [first, second] = outcomes.try_into().map_err(|_| Error::mismatch())?;
        // Redis looks at the keys before it looks at the options.
        let (first, second, options) = (string(first)?, string(second)?, options?);
        let cells = (first.len() + 1).saturating_mul(second.len() + 1);
        budget.spend(cells.saturating_mul(size_of::<Length>()), "compare shorter strings")?;
        Ok(options.reply(&first, &runs(&first, &second)))
    });
    Ok(plan.with_work(&ReplyWork::Computes))
}

fn string(outcome: Outcome) -> Result<Bytes, Error> {
    match outcome {
        Outcome::Value(value) => Ok(value.unwrap_or_default()),
        Outcome::Failed(CommandError::WrongKind) => {
            Err(Error::mistake("The specified keys must contain string values"))
        }
        other => Err(unexpected(&other)),
    }
}

/// The runs from last to first. Of several longest subsequences, it chooses the same as Redis.
fn runs(first: &[u8], second: &[u8]) -> Vec<Run> {
    // Row `i` and column `j` hold the length for the first `i` and `j` bytes of the two strings.
    let width = second.len() + 1;
    let mut table: Vec<Length> = vec![0; (first.len() + 1) * width];
    for (i, byte) in first.iter().enumerate() {
        let (above, row) = table[i * width..].split_at_mut(width);
        for (j, other) in second.iter().enumerate() {
            row[j + 1] = if byte == other { above[j] + 1 } else { above[j + 1].max(row[j]) };
        }
    }
    let (mut runs, mut i, mut j) = (Vec::<Run>::new(), first.len(), second.len());
    while i > 0 && j > 0 {
        if first[i - 1] == second[j - 1] {
            let continued = runs.pop_if(|run| run.starts == [i, j]);
            (i, j) = (i - 1, j - 1);
            runs.push(Run { starts: [i, j], length: continued.map_or(0, |run| run.length) + 1 });
        } else if table[(i - 1) * width + j] > table[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}

impl Options {
    fn read(arguments: &mut Arguments) -> Result<Self, Error> {
        let mut options = Self::default();
        while let Some((option, _)) = arguments.option() {
            match option.as_str() {
                "len" => options.wants_length = true,
                "idx" => options.wants_runs = true,
                "withmatchlen" => options.with_run_lengths = true,
                "minmatchlen" => {
                    options.run_length_min = arguments.integer()?.try_into().unwrap_or(0);
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.wants_length && options.wants_runs {
            let text = "If you want both the length and indexes, please just use IDX.";
            return Err(Error::mistake(text));
        }
        Ok(options)
    }

    fn reply(&self, first: &[u8], runs: &[Run]) -> Reply {
        let length = Reply::count(runs.iter().map(|run| run.length).sum::<usize>());
        if self.wants_length {
            return length;
        }
        if !self.wants_runs {
            let bytes = runs.iter().rev().flat_map(|run| &first[run.starts[0]..][..run.length]);
            return bytes.copied().collect::<Bytes>().into();
        }
        let describe = |run: &Run| {
            let range = |start| Reply::array([start, start + run.length - 1].map(Reply::count));
            let length = self.with_run_lengths.then(|| Reply::count(run.length));
            Reply::array(run.starts.map(range).into_iter().chain(length))
        };
        let shown = runs.iter().filter(|run| run.length >= self.run_length_min);
        Reply::map([("matches", Reply::array(shown.map(describe))), ("len", length)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runs_are_those_that_redis_finds() {
        let expected = [Run { starts: [4, 5], length: 4 }, Run { starts: [2, 0], length: 2 }];
        assert_eq!(runs(b"ohmytext", b"mynewtext"), expected);
        assert_eq!(runs(b"ab", b"ba"), [Run { starts: [1, 0], length: 1 }]);
        assert_eq!(runs(b"", b"a"), []);
    }
}
