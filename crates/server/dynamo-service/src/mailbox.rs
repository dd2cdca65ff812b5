//! Hands items to one task in batches: the first wakes it, and it takes all that have arrived by then.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// A queue with one receiver. Its senders must bound the items. Clones share them.
#[derive(Debug)]
pub struct Mailbox<T>(Arc<Mutex<Content<T>>>);

#[derive(Debug)]
struct Content<T> {
    items: Vec<T>,
    receiver: Option<Waker>,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Content { items: Vec::new(), receiver: None })))
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Mailbox<T> {
    /// Adds an item behind all earlier ones.
    pub fn push(&self, item: T) {
        let mut content = self.content();
        content.items.push(item);
        let receiver = content.receiver.take();
        drop(content);
        receiver.into_iter().for_each(Waker::wake);
    }

    /// Swaps all items with an empty list, so that neither side allocates a new one.
    pub fn poll_take(&self, cx: &Context<'_>, empty: &mut Vec<T>) -> Poll<()> {
        let mut content = self.content();
        if content.items.is_empty() {
            if !content.receiver.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
                content.receiver = Some(cx.waker().clone());
            }
            return Poll::Pending;
        }
        std::mem::swap(&mut content.items, empty);
        Poll::Ready(())
    }

    fn content(&self) -> MutexGuard<'_, Content<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
