//! One form for the seven messages that hand a client's request to another node.

use alloc::boxed::Box;

use bytes::Bytes;
use dynamo_types::ObjectName;

use crate::attempts::Attempt;
use crate::batch::EntryAnswer;
use crate::client::{Request, RequestExtras};
use crate::peer::{OperationId, PeerMessage};

/// A request for one key, on its way to the node that coordinates it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forwarded {
    /// The forwarding node's name for the request.
    pub operation: OperationId,
    /// How long the receiver may take, in milliseconds.
    pub remaining_ms: u32,
    /// The request, without its extras.
    pub request: Request,
    /// The request's further options.
    pub extras: RequestExtras,
    /// Whether another coordinator may have run an update's commands, or may yet run them.
    pub is_in_doubt: bool,
    /// The bucket's row at the forwarding node, if it has one. The receiver may have missed it.
    pub settings: Option<Bytes>,
    /// The sender's answer to the get of an update. It travels only with a cancellable attempt, and not with
    /// [`RequestExtras::forwarded_time`], for which its message has no room.
    pub answer: Option<EntryAnswer>,
}

impl Forwarded {
    /// The first attempt at a request, in a bucket without settings.
    #[must_use]
    pub fn new(
        operation: OperationId,
        remaining_ms: u32,
        request: Request,
        extras: RequestExtras,
    ) -> Self {
        Self {
            operation,
            remaining_ms,
            request,
            extras,
            is_in_doubt: false,
            settings: None,
            answer: None,
        }
    }

    /// What a message forwards; `None` if it forwards nothing.
    #[must_use]
    pub fn of(message: PeerMessage) -> Option<Self> {
        use PeerMessage as M;
        use Request::{Mutate, Update};
        let new = Self::new;
        Some(match message {
            M::Forward { operation, remaining_ms, mutation } => {
                new(operation, remaining_ms, Mutate(mutation), RequestExtras::default())
            }
            M::ForwardExtended { operation, remaining_ms, mutation, extras } => {
                new(operation, remaining_ms, Mutate(mutation), extras)
            }
            M::ForwardWithSettings { operation, remaining_ms, mutation, extras, settings } => {
                let settings = Some(settings);
                Self { settings, ..new(operation, remaining_ms, Mutate(mutation), extras) }
            }
            M::ForwardUpdate { operation, remaining_ms, update, extras, is_in_doubt } => {
                Self { is_in_doubt, ..new(operation, remaining_ms, Update(update), extras) }
            }
            M::ForwardUpdateWithSettings {
                operation,
                remaining_ms,
                update,
                extras,
                is_in_doubt,
                settings,
            } => {
                let first = new(operation, remaining_ms, Update(update), extras);
                Self { is_in_doubt, settings: Some(settings), ..first }
            }
            M::ForwardToHome { operation, remaining_ms, request, settings } => {
                let (request, extras) = request.into_parts();
                Self { settings, ..new(operation, remaining_ms, request, extras) }
            }
            M::ForwardWithAnswer {
                operation,
                remaining_ms,
                update,
                mut extras,
                settings,
                answer,
            } => {
                extras.attempt = Some(Attempt::Cancellable(answer.register));
                let first = new(operation, remaining_ms, Update(update), extras);
                Self { settings, answer: Some(answer), ..first }
            }
            _ => return None,
        })
    }

    /// The oldest message that can carry the request, so that nodes of older releases understand it.
    #[must_use]
    pub fn into_message(self) -> PeerMessage {
        use PeerMessage as M;
        let Self { operation, remaining_ms, request, mut extras, is_in_doubt, settings, answer } =
            self;
        let is_ordinary = request.linearizable_bucket().is_none()
            && extras.attempt.is_none()
            && !extras.has_times();
        let answer = answer.filter(|it| {
            extras.attempt == Some(Attempt::Cancellable(it.register)) && !extras.has_times()
        });
        match (request, settings) {
            (Request::Update(update), settings) if let Some(answer) = answer => {
                extras.attempt = None;
                M::ForwardWithAnswer { operation, remaining_ms, update, extras, settings, answer }
            }
            (Request::Mutate(mutation), None) if is_ordinary && extras == <_>::default() => {
                M::Forward { operation, remaining_ms, mutation }
            }
            (Request::Mutate(mutation), None) if is_ordinary => {
                M::ForwardExtended { operation, remaining_ms, mutation, extras }
            }
            (Request::Mutate(mutation), Some(settings)) if is_ordinary => {
                M::ForwardWithSettings { operation, remaining_ms, mutation, extras, settings }
            }
            (Request::Update(update), None) if is_ordinary => {
                M::ForwardUpdate { operation, remaining_ms, update, extras, is_in_doubt }
            }
            (Request::Update(update), Some(settings)) if is_ordinary => {
                M::ForwardUpdateWithSettings {
                    operation,
                    remaining_ms,
                    update,
                    extras,
                    is_in_doubt,
                    settings,
                }
            }
            (request, settings) => {
                let request = Box::new(request.with(extras));
                M::ForwardToHome { operation, remaining_ms, request, settings }
            }
        }
    }
}

impl PeerMessage {
    /// The operation and the object of a forwarded request; `None` for all other messages.
    #[must_use]
    pub fn forwarded(&self) -> Option<(OperationId, &ObjectName)> {
        match self {
            Self::Forward { operation, mutation, .. }
            | Self::ForwardExtended { operation, mutation, .. }
            | Self::ForwardWithSettings { operation, mutation, .. } => {
                Some((*operation, &mutation.name))
            }
            Self::ForwardUpdate { operation, update, .. }
            | Self::ForwardUpdateWithSettings { operation, update, .. }
            | Self::ForwardWithAnswer { operation, update, .. } => Some((*operation, &update.name)),
            Self::ForwardToHome { operation, request, .. } => Some((*operation, request.object()?)),
            _ => None,
        }
    }
}
