//! Operations through the client library, and the meaning of its errors.

use dynamo_client::{
    Answer, Client, Condition, DeleteError, GetError, Invalid, PutError, UpdateError,
};
use dynamo_types::{NodeId, ObjectName, QuorumMet};

use crate::calls::{Failure, Key, Kind, Operation, Outcome, Precondition, Reply};
use crate::http::Options;

/// Sends an operation. Objects use the context in the options, and only the node `only_at`, if set.
pub(crate) async fn perform(
    (client, only_at): (&Client, Option<NodeId>),
    Key { name, kind, .. }: &Key,
    operation: Operation,
    options: &Options,
) -> Outcome {
    if *kind != Kind::Object {
        return update(client, name, operation).await;
    }
    let ObjectName { bucket, key } = name;
    let context = options.context.iter().cloned().map(Into::into);
    match operation {
        Operation::Get => {
            let get = only_at.into_iter().fold(client.get(bucket, key), |it, id| it.only_at(id));
            let answer = get.answer().await.map_err(|error| of_get(&error))?;
            let reply = Reply::parse(answer.result.siblings.iter().map(|it| &it.value))?;
            let context = Some(answer.result.context.as_str().to_owned());
            Ok(with_quorum(Reply { context, ..reply }, &answer))
        }
        Operation::Put(value) | Operation::PutIf(value, Precondition::Absent) => {
            let mut put = client.put(bucket, key, value.to_string());
            put = context.fold(put, dynamo_client::Put::context);
            put = only_at.into_iter().fold(put, dynamo_client::Put::only_at);
            if operation != Operation::Put(value) {
                put = put.only_if(Condition::Absent);
            }
            match put.answer().await {
                Ok(answer) => {
                    Ok(Reply { copies: Some(answer.result.receipt.copies), ..done(answer) })
                }
                Err(PutError::ConditionFailed { .. }) => Ok(Reply::applied(false)),
                Err(error) => Err(of_put(&error)),
            }
        }
        Operation::Delete => {
            let delete = context.fold(client.delete(bucket, key), dynamo_client::Delete::context);
            let delete = only_at.into_iter().fold(delete, dynamo_client::Delete::only_at);
            delete.answer().await.map(done).map_err(|error| of_delete(&error))
        }
        other => unreachable!("no scenario sends {other:?} to an object through the library"),
    }
}

async fn update(client: &Client, name: &ObjectName, operation: Operation) -> Outcome {
    let key = client.typed(&name.bucket, &name.key);
    let failed = |error: UpdateError| match error.is_not_applied() {
        true => Failure::Refused(error.to_string()),
        false => Failure::Unknown(error.to_string()),
    };
    match operation {
        Operation::Get => {
            let answer = key.get().answer().await.map_err(failed)?;
            Ok(with_quorum(Reply::parse(&answer.result)?, &answer))
        }
        Operation::Increment(amount) => {
            let answer = key.increment(amount).answer().await.map_err(failed)?;
            Ok(with_quorum(Reply::showing([answer.result]), &answer))
        }
        Operation::Put(value) => {
            key.set(value.to_string()).answer().await.map(done).map_err(failed)
        }
        Operation::Delete => key.delete().answer().await.map(done).map_err(failed),
        other => unreachable!("no scenario sends {other:?} to a typed value through the library"),
    }
}

fn done<T>(answer: Answer<T>) -> Reply {
    with_quorum(Reply::applied(true), &answer)
}

fn with_quorum<T>(reply: Reply, answer: &Answer<T>) -> Reply {
    Reply { is_degraded: answer.quorum == QuorumMet::Degraded, ..reply }
}

pub(crate) fn of_get(error: &GetError) -> Failure {
    match error {
        GetError::Invalid { .. } | GetError::Unexpected => Failure::Odd(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    }
}

pub(crate) fn of_put(error: &PutError) -> Failure {
    match error {
        PutError::OutcomeUnknown { .. } => Failure::Unknown(error.to_string()),
        PutError::Invalid { reason: Invalid::TooManySiblings, .. } => {
            Failure::Refused(error.to_string())
        }
        PutError::Invalid { .. } => Failure::Odd(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    }
}

pub(crate) fn of_delete(error: &DeleteError) -> Failure {
    match error {
        DeleteError::Read(error) => of_get(error),
        DeleteError::Write(error) => of_put(error),
    }
}
