//! A key's versions on each of its replicas. The page never shows values.

use std::cmp::Reverse;

use dynamo_messages::{Explanation, ReplicaState, ReplicaView, SiblingView, TypedVersion};
use dynamo_overview::Overview;
use dynamo_overview::facts::Time;
use dynamo_overview::words::{clause, count, list, number};
use dynamo_types::ObjectName;

use crate::html::{Html, all, command, html, time};

/// A key that the reader has searched for.
#[derive(Debug)]
pub struct FoundKey {
    /// The bucket and the key.
    pub name: ObjectName,
    /// What each replica holds of the key.
    pub explanation: Explanation,
    /// What the versions hold, if the bucket is typed.
    pub typed: Vec<TypedVersion>,
}

impl FoundKey {
    pub(crate) fn label(&self) -> String {
        format!("{}/{}", self.name.bucket, String::from_utf8_lossy(self.name.key.as_bytes()))
    }

    pub(crate) fn section(&self, overview: &Overview) -> Html {
        let Explanation { replicas, hints, .. } = &self.explanation;
        let name = |node| overview.facts.name(node);
        let versions = self.versions();
        let values = versions.iter().filter(|version| {
            !self.is_replaced(version) && self.without_value(version, overview.time).is_none()
        });
        let values: Vec<_> = values.collect();
        let only = if let [only] = values[..] { TypedVersion::of(only, &self.typed) } else { None };
        let values = values.len() as u64;
        let stale: Vec<_> = self.explanation.behind().map(name).collect();
        let silent = replicas.iter().filter(|replica| !has_answered(replica));
        let silent: Vec<_> = silent.map(|replica| name(replica.node)).collect();
        let fallbacks: Vec<_> = hints.iter().map(|hint| name(hint.node)).collect();
        let owners: Vec<_> = replicas.iter().map(|replica| name(replica.node)).collect();

        let outcome = match values {
            0 if !silent.is_empty() => "has no value within reach".into(),
            0 => "has no value".into(),
            2.. if self.current().is_none() => format!("has up to {values} versions"),
            _ => match only {
                Some(typed) => format!("is a {typed}"),
                None => format!("has {}", count(values, "version")),
            },
        };
        let merging = if self.name.bucket.is_typed() {
            " The writers did not see each other’s changes. Every read merges the versions, and the \
             next change replaces them."
        } else {
            " The writers did not see each other’s puts. A reader gets all versions, or the latest \
             if the bucket says so, and replaces them with its next put."
        };
        let siblings = (values > 1 && self.current().is_some()).then_some(merging);
        let sentence = |names: &[String], singular, plural| {
            all((!names.is_empty()).then(|| html!("{}. ", clause(names, singular, plural))))
        };
        html!(
            "<h2>{} {}. <span class=alarm>{}</span></h2><p>It belongs on {}.{}{}</p>{}<p>{}{}{}</p>{}",
            self.label(),
            outcome,
            sentence(&stale, "is behind", "are behind"),
            list(&owners),
            self.votes(),
            siblings.unwrap_or_default(),
            all((!versions.is_empty()).then(|| self.table(&owners, &versions, overview.time))),
            sentence(&stale, "catches up by itself", "catch up by themselves"),
            sentence(&silent, "cannot say what it has", "cannot say what they have"),
            sentence(&fallbacks, "keeps a write for a replica", "keep writes for replicas"),
            all((values > 0).then(|| self.read_command(overview)))
        )
    }

    /// What a reader must know if the bucket is linearizable, after a space.
    fn votes(&self) -> &'static str {
        let replicas = &self.explanation.replicas;
        let answers = replicas.iter().filter(|replica| has_answered(replica)).count();
        if !self.name.bucket.is_linearizable() {
            ""
        } else if answers > replicas.len() / 2 {
            " A majority of them decides each request. A write shows here a moment after its vote."
        } else {
            " Its requests need a majority of them, and fewer have answered."
        }
    }

    /// All versions on replicas and in hints, the latest first.
    fn versions(&self) -> Vec<&SiblingView> {
        let held = self.explanation.replicas.iter().flat_map(|replica| &replica.siblings);
        let hinted = self.explanation.hints.iter().flat_map(|hint| &hint.siblings);
        let mut versions: Vec<_> = held.chain(hinted).collect();
        versions.sort_by_key(|version| (Reverse(version.written_at), version.dot));
        versions.dedup_by_key(|version| version.dot);
        versions
    }

    /// A replica that has exactly the versions that remain when those of all replicas are merged.
    fn current(&self) -> Option<&ReplicaView> {
        self.explanation.replicas.iter().find(|replica| has_answered(replica) && !replica.behind)
    }

    /// Whether some replica holds the version and a current replica does not. A version that only
    /// hints hold never counts as replaced, because hints are not part of the merge.
    fn is_replaced(&self, version: &SiblingView) -> bool {
        self.explanation.replicas.iter().any(|replica| holds(replica, version))
            && self.current().is_some_and(|replica| !holds(replica, version))
    }

    fn table(&self, owners: &[String], versions: &[&SiblingView], now: Time) -> Html {
        let is_typed = self.name.bucket.is_typed();
        let is_linearizable = self.name.bucket.is_linearizable();
        let row = |version: &&SiblingView| {
            let typed = TypedVersion::of(version, &self.typed).map(|typed| typed.to_string());
            let is_replaced = self.is_replaced(version);
            let cell = |replica: &ReplicaView| match (holds(replica, version), is_replaced) {
                _ if !has_answered(replica) => html!("<td class=quiet>{}", replica.state.name()),
                (true, false) => html!("<td class='state up'>has it"),
                (true, true) => html!("<td class='state up'>still has it"),
                (false, false) => html!("<td class='state lacking'>lacks it"),
                (false, true) => html!("<td>replaced"),
            };
            html!(
                "<tr class='{}'><td>{}{}{}<td class=number>{}{}</tr>",
                if is_replaced { "quiet" } else { "" },
                time(Time(version.written_at)),
                all(is_typed.then(|| html!("<td>{}", typed.unwrap_or_default()))),
                all(is_linearizable.then(|| html!("<td class=number>{}", version.dot.counter))),
                self.without_value(version, now)
                    .map_or_else(|| number(version.value_bytes), Into::into),
                all(self.explanation.replicas.iter().map(cell))
            )
        };
        html!(
            "<div class=versions><table><thead><tr><th>Written{}{}<th class=number>Bytes{}</thead>\
             <tbody>{}</table></div>",
            all(is_typed.then(|| html!("<th>{}", "Holds"))),
            all(is_linearizable.then(|| html!("<th class=number>{}", "Fencing token"))),
            all(owners.iter().map(|name| html!("<th>{}", name))),
            all(versions.iter().map(row))
        )
    }

    /// Why readers get no value from a version.
    fn without_value(&self, version: &SiblingView, now: Time) -> Option<&'static str> {
        let has_expired = version.expires_at.is_some_and(|at| Time(at) <= now);
        version
            .is_delete(&self.name.bucket)
            .then_some("deleted")
            .or(has_expired.then_some("expired"))
    }

    fn read_command(&self, overview: &Overview) -> Html {
        let bucket = self.name.bucket.to_string();
        let key = String::from_utf8_lossy(self.name.key.as_bytes());
        let mut arguments = vec!["get", &bucket, &key];
        if arguments.iter().any(|argument| argument.starts_with('-')) {
            arguments.insert(1, "--");
        }
        command(&overview.facts.tools.dynamo("Read it", &arguments))
    }
}

fn has_answered(replica: &ReplicaView) -> bool {
    matches!(replica.state, ReplicaState::Present | ReplicaState::Missing)
}

fn holds(replica: &ReplicaView, version: &SiblingView) -> bool {
    replica.siblings.iter().any(|held| held.dot == version.dot)
}
