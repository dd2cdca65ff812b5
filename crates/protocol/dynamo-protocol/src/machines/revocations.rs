//! Revoked certificates: how they are stored, and how they spread. The shell closes their links.
//!
//! The node that gets a revocation sends it to all connected members, and answers once they have
//! stored it. It needs no majority: a revocation conflicts with nothing. A new link and each round
//! of gossip compare fingerprints, so the members that were away catch up (history 90).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::RevocationList;
use dynamo_messages::revocation::HOLDER_BYTES_MAX;
use dynamo_messages::{
    Failure, Invalid, OperationId, PeerMessage, REVOCATIONS_FROM, Reply, Revocation,
};
use dynamo_replica::{MetaTag, put_meta};
use dynamo_types::{Instant, NodeId};

use crate::config::Recovered;
use crate::counters::Counters;
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::{Base, invalid};
use crate::machines::membership::MembershipState;
use crate::rows;

/// A revocation is urgent, and must not wait behind background work.
const LANE: Lane = Lane::Foreground(0);

#[derive(Debug)]
pub(crate) struct RevocationsState {
    list: RevocationList,
    /// Whether the disk refused the row, so that it has to be stored again.
    is_unsaved: bool,
    /// Bounded by `requests_max`.
    waiting: BTreeMap<OperationId, Waiting>,
}

/// An operator's request that waits for confirmations.
#[derive(Debug)]
struct Waiting {
    client: ClientId,
    revocation: Revocation,
    /// The members that were sent the revocation, this node included.
    asked: BTreeSet<NodeId>,
    confirmed: BTreeSet<NodeId>,
    deadline: Instant,
}

pub(crate) struct Revocations<'a> {
    pub(crate) state: &'a mut RevocationsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
}

impl RevocationsState {
    pub(crate) fn recover(recovered: &Recovered, counters: &mut Counters) -> Self {
        let row = recovered.meta.iter().find(|(key, _)| key[..] == [rows::REVOCATIONS]);
        let list = row.map(|(_, value)| RevocationList::decode(value.as_ref()?));
        // The other members send the content of a damaged row again.
        counters.meta_rows_damaged += u64::from(list == Some(None));
        Self {
            list: list.flatten().unwrap_or_default(),
            is_unsaved: false,
            waiting: BTreeMap::new(),
        }
    }

    pub(crate) fn list(&self) -> &RevocationList {
        &self.list
    }

    pub(crate) fn list_reply(&self) -> Reply {
        let mut all: Vec<Revocation> = self.list.iter().cloned().collect();
        all.sort_by_key(|revocation| revocation.revoked_at);
        Reply::Revocations(all)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.waiting.values().map(|waiting| waiting.deadline).min()
    }
}

impl Revocations<'_> {
    pub(crate) fn revoke_requested(
        &mut self,
        client: ClientId,
        key: [u8; 32],
        holder: String,
    ) -> Result<(), Failure> {
        self.membership.require(REVOCATIONS_FROM, "revoking a certificate")?;
        let revocation = match self.state.list.get(&key) {
            Some(known) => known.clone(),
            None => self.checked(Revocation { key, revoked_at: self.base.now.wall, holder })?,
        };
        self.state.list.merge([revocation.clone()]);
        let operation = self.base.new_operation();
        let mut asked = BTreeSet::from_iter(self.membership.connected(self.base));
        for node in &asked {
            let (acknowledge, entries) = (Some(operation), Vec::from([revocation.clone()]));
            self.base.send(*node, LANE, PeerMessage::Revocations { acknowledge, entries });
        }
        asked.insert(self.base.here);
        self.save(Some((self.base.here, operation)));
        let deadline = self.base.now.monotonic + self.base.config.timing.request_timeout;
        let waiting = Waiting { client, revocation, asked, confirmed: BTreeSet::new(), deadline };
        self.state.waiting.insert(operation, waiting);
        Ok(())
    }

    fn checked(&self, revocation: Revocation) -> Result<Revocation, Failure> {
        let Revocation { key, holder, .. } = &revocation;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
        if !(1..=HOLDER_BYTES_MAX).contains(&holder.len()) || !holder.bytes().all(is_allowed) {
            return Err(invalid(Invalid::Option, "the holder is not a certificate's name".into()));
        }
        // A node's id is the beginning of its key's digest.
        let node = NodeId(u64::from_be_bytes(key.as_chunks().0[0]));
        if let Some((_, member)) = self.membership.current_members().find(|(id, _)| *id == node) {
            let name = &member.details.name;
            let detail = format!(
                "this is the certificate of the member {name}; first take it out of the cluster \
                 with `dynamo cluster commit --leave {name}`, or at once with `--remove {name}`"
            );
            return Err(invalid(Invalid::Change, detail));
        }
        let known = self.state.list.iter().len();
        if known >= RevocationList::REQUESTED_MAX {
            let detail = format!(
                "the cluster has {known} revocations, and takes no more; replace its authority \
                 without this certificate"
            );
            return Err(invalid(Invalid::Change, detail));
        }
        Ok(revocation)
    }

    pub(crate) fn revocations_received(
        &mut self,
        from: NodeId,
        acknowledge: Option<OperationId>,
        entries: Vec<Revocation>,
    ) {
        let is_same = |list: &RevocationList| list.iter().eq(&entries);
        let is_new = self.state.list.merge(entries.iter().cloned());
        // The disk may lack what the list has, so every confirmation waits for a store of its own.
        if is_new || acknowledge.is_some() {
            self.save(acknowledge.map(|operation| (from, operation)));
        }
        if acknowledge.is_none() && !is_same(&self.state.list) {
            self.send_list(from);
        }
    }

    pub(crate) fn send_fingerprint(&mut self, to: NodeId) {
        // An empty list is silent, so a cluster of an older format sends nothing.
        if self.state.list.iter().len() > 0 {
            let fingerprint = self.state.list.fingerprint();
            self.base.send(to, LANE, PeerMessage::RevocationsFingerprint { fingerprint });
        }
    }

    pub(crate) fn fingerprint_received(&mut self, from: NodeId, fingerprint: u128) {
        if fingerprint != self.state.list.fingerprint() {
            self.send_list(from);
        }
    }

    fn send_list(&mut self, to: NodeId) {
        let entries = self.state.list.iter().cloned().collect();
        self.base.send(to, LANE, PeerMessage::Revocations { acknowledge: None, entries });
    }

    /// Stores the list again if the disk has refused it.
    pub(crate) fn save_refused(&mut self) {
        if self.state.is_unsaved && !self.base.replica.is_stopped() {
            self.save(None);
        }
    }

    fn save(&mut self, awaited_by: Option<(NodeId, OperationId)>) {
        self.state.is_unsaved = false;
        let row = put_meta(Bytes::from_static(&[rows::REVOCATIONS]), self.state.list.encode());
        self.base.replica.store_meta(Vec::from([row]), MetaTag::Revocations(awaited_by));
    }

    /// The disk has synced or refused the row.
    pub(crate) fn saved(&mut self, awaited_by: Option<(NodeId, OperationId)>, stored: bool) {
        self.state.is_unsaved |= !stored;
        match awaited_by.filter(|_| stored) {
            Some((node, operation)) if node == self.base.here => self.confirmed(node, operation),
            Some((node, operation)) => {
                self.base.send(node, LANE, PeerMessage::RevocationsStored { operation });
            }
            None => {}
        }
    }

    /// A member, which may be this node, has synced a revocation.
    pub(crate) fn confirmed(&mut self, member: NodeId, operation: OperationId) {
        let Some(waiting) = self.state.waiting.get_mut(&operation) else { return };
        waiting.confirmed.insert(member);
        if waiting.asked.is_subset(&waiting.confirmed) {
            self.answer(operation);
        }
    }

    pub(crate) fn revocations_timeout(&mut self) {
        let now = self.base.now.monotonic;
        let due = self.state.waiting.iter().filter(|(_, waiting)| waiting.deadline <= now);
        for operation in Vec::from_iter(due.map(|(operation, _)| *operation)) {
            self.answer(operation);
        }
    }

    fn answer(&mut self, operation: OperationId) {
        let waiting = self.state.waiting.remove(&operation).expect("the request waits");
        let Waiting { client, revocation, confirmed, .. } = waiting;
        let others = self.membership.current_members().filter(|(id, _)| !confirmed.contains(id));
        let unconfirmed: Vec<_> = others.map(|(_, member)| member.details.name.clone()).collect();
        // This node's own word is not enough: it may be removed without knowing, and the members
        // would then ignore the revocation.
        let has_witness = confirmed.iter().any(|member| *member != self.base.here);
        let reply = if !has_witness && !unconfirmed.is_empty() {
            let reached = u8::from(!confirmed.is_empty());
            Reply::Failed(Failure::OutcomeUnknown { reached, needed: reached + 1 })
        } else {
            Reply::Revoked { revocation, unconfirmed }
        };
        self.base.reply(client, reply);
    }
}
