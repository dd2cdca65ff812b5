//! Notices hashes whose fields expire by themselves, as they can since Redis 7.4. A hash of Dynamo
//! has one expiry.

use dynamo_client::{Bytes, Key};
use redis::{Cmd, Value};

use super::connection::parse;
use super::server::Server;
use super::{Named, on_key};

/// Fields in one command, and in one round trip. The server finds them in about a millisecond.
const FIELDS_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct FieldExpiry {
    pub(super) hashes: Named,
    /// The server knows the command, but refuses it to this user.
    pub(super) is_forbidden: bool,
    is_unknown: bool,
    waiting: Vec<(Key, Cmd)>,
    waiting_fields: usize,
    last_found: Option<Key>,
}

impl FieldExpiry {
    pub(super) fn check<'a>(
        &mut self,
        server: &mut Server,
        key: &Key,
        fields: impl Iterator<Item = &'a Bytes>,
    ) -> anyhow::Result<()> {
        for fields in fields.map(|field| &field[..]).collect::<Vec<_>>().chunks(FIELDS_MAX) {
            if self.is_unknown || self.is_forbidden {
                break;
            }
            let mut command = on_key("HPTTL", key);
            command.arg("FIELDS").arg(fields.len()).arg(fields);
            self.waiting.push((key.clone(), command));
            self.waiting_fields += fields.len();
            if self.waiting_fields >= FIELDS_MAX {
                self.flush(server)?;
            }
        }
        Ok(())
    }

    pub(super) fn flush(&mut self, server: &mut Server) -> anyhow::Result<()> {
        let (keys, commands): (Vec<Key>, Vec<Cmd>) = self.waiting.drain(..).unzip();
        self.waiting_fields = 0;
        for (key, reply) in keys.into_iter().zip(server.ask(commands)?) {
            match &reply {
                Value::ServerError(error) if error.code() == "NOPERM" => self.is_forbidden = true,
                Value::ServerError(error) if error.code() == "ERR" => self.is_unknown = true,
                // The key has another type now.
                Value::ServerError(error) if error.code() == "WRONGTYPE" => {}
                _ => {
                    let expires = parse::<Vec<i64>>(reply)?.iter().any(|left| *left >= 0);
                    if expires && self.last_found.as_ref() != Some(&key) {
                        self.hashes.add(&key);
                        self.last_found = Some(key);
                    }
                }
            }
        }
        Ok(())
    }
}
