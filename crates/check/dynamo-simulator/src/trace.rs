//! The steps of a run: always as a hash, and as text on request.

use dynamo_checker::history::seconds;
use dynamo_types::Instant;

/// How many bytes to gather before hashing them. BLAKE3 hashes the parts of a large block in
/// parallel, at a tenth of the cost of hashing each step by itself.
const GATHERED_MAX: usize = 32 * 1024;

/// The longest line of text. Only values longer than a few pages exceed it.
const LINE_BYTES_MAX: usize = 256 * 1024;

/// The trace of one run.
#[derive(Debug)]
pub struct Trace {
    hasher: blake3::Hasher,
    /// Steps that are not hashed yet.
    gathered: Vec<u8>,
    events: u64,
    lines: Option<Vec<String>>,
}

impl Trace {
    /// An empty trace. `readable` also keeps the steps as text.
    #[must_use]
    pub fn new(readable: bool) -> Self {
        Self {
            hasher: blake3::Hasher::new(),
            gathered: Vec::with_capacity(GATHERED_MAX),
            events: 0,
            lines: readable.then(Vec::new),
        }
    }

    /// Records a step.
    pub fn note(&mut self, now: Instant, kind: u8, words: [u64; 2]) {
        let mut bytes = [0; 25];
        bytes[..8].copy_from_slice(&now.0.to_le_bytes());
        bytes[8] = kind;
        bytes[9..17].copy_from_slice(&words[0].to_le_bytes());
        bytes[17..].copy_from_slice(&words[1].to_le_bytes());
        self.note_bytes(&bytes);
        self.events += 1;
    }

    /// Records more bytes of the previous step.
    pub fn note_bytes(&mut self, mut bytes: &[u8]) {
        // Hash only whole blocks: they keep BLAKE3's own chunks aligned, which makes it fast.
        while self.gathered.len() + bytes.len() >= GATHERED_MAX {
            let (fitting, rest) = bytes.split_at(GATHERED_MAX - self.gathered.len());
            self.gathered.extend_from_slice(fitting);
            self.hasher.update(&self.gathered);
            self.gathered.clear();
            bytes = rest;
        }
        self.gathered.extend_from_slice(bytes);
    }

    /// Adds a line of text, if the trace is readable.
    pub fn line(&mut self, now: Instant, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let mut line = format!("{} {}", seconds(now), text());
            line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
            line.shrink_to_fit();
            lines.push(line);
        }
    }

    /// How many steps were recorded so far.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The hash of all steps in order.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        *self.hasher.clone().update(&self.gathered).finalize().as_bytes()
    }

    /// Takes the lines of text out of the trace; none if it is not readable.
    pub fn take_lines(&mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default()
    }
}
