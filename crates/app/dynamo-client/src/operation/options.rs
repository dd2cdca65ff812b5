//! The options that several kinds of request share.

/// Defines the listed setters in a request's `impl` block.
///
/// The setters write to the fields `options`, `extras` and `call`; after `in part:`, to those of the
/// request's field `part`. Each request documents `r` and `timeout` itself, because their meaning
/// and their default differ from one request to the next.
macro_rules! request_options {
    (@r $(#[$attribute:meta])* $(.$part:ident)?) => {
        $(#[$attribute])*
        pub fn r(mut self, r: u8) -> Self {
            self$(.$part)?.options.r = Some(r);
            self
        }
    };
    (@w $(.$part:ident)?) => {
        /// Sets how many copies to store before the answer, instead of the bucket's w.
        pub fn w(mut self, w: u8) -> Self {
            self$(.$part)?.options.w = Some(w);
            self
        }
    };
    (@strict $(.$part:ident)?) => {
        /// Counts only the partition's own replicas, no fallbacks.
        pub fn strict(mut self) -> Self {
            self$(.$part)?.options.strict = true;
            self
        }
    };
    (@quorum $(.$part:ident)?) => {
        /// Sets which replicas to wait for, instead of the bucket's `quorum`.
        pub fn quorum(mut self, scope: dynamo_types::QuorumScope) -> Self {
            self$(.$part)?.extras.quorum = Some(scope);
            self
        }
    };
    (@timeout $(#[$attribute:meta])* $(.$part:ident)?) => {
        $(#[$attribute])*
        pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
            self$(.$part)?.call.timeout = Some(timeout);
            self
        }
    };
    (@only_at $(.$part:ident)?) => {
        /// Sends the request only to this node.
        pub fn only_at(mut self, node: dynamo_types::NodeId) -> Self {
            self$(.$part)?.call.only = Some(node);
            self
        }
    };
    (@only_if $(.$part:ident)?) => {
        /// Takes effect only if the condition holds, and otherwise fails with
        /// [`PutError::ConditionFailed`](crate::PutError::ConditionFailed). Only a linearizable bucket
        /// accepts a condition. A second call replaces the first.
        pub fn only_if(mut self, condition: crate::Condition) -> Self {
            self$(.$part)?.extras.condition = Some(condition.for_request());
            self
        }
    };
    (in $part:ident: $($(#[$attribute:meta])* $option:ident,)+) => {
        $(request_options!(@$option $(#[$attribute])* .$part);)+
    };
    ($($(#[$attribute:meta])* $option:ident,)+) => {
        $(request_options!(@$option $(#[$attribute])*);)+
    };
}

pub(super) use request_options;
