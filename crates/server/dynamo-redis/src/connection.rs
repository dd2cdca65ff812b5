//! Serves one connection: reads requests, and writes their replies.
//!
//! A connection reads only while it can begin further commands, so TCP slows down a client that
//! sends too fast.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use dynamo_service::connections::{Slot, Status};
use dynamo_service::input::AskError;
use dynamo_service::pace::{Pace, ReaderPace};
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_service::slices::Allowance;
use dynamo_service::sockets::{self, stop_requested};
use dynamo_service::tenants;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::time::Sleep;

use crate::error::Error;
use crate::metrics::Closure;
use crate::output::Output;
use crate::pipeline::{Envelope, Pipeline};
use crate::plan::Plan;
use crate::reply::{Reply, Version};
use crate::request::{Parsed, Parser, Request};
use crate::room::Room;
use crate::session::Session;
use crate::shared::Shared;
use crate::{accounting, commands};

/// The free space that a read gets.
const READ_BYTES: usize = 16 << 10;
/// Unread replies that a connection keeps, and as many bytes of requests behind them. Many clients
/// send a whole pipeline before they read, and would wait for ever if the node stopped reading.
const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// A longer array is encoded in pieces of this size, so that its values are not in memory twice.
const PIECE_BYTES: usize = 1 << 20;
/// After this many reads, writes and replies, a busy connection lets the node and other clients run.
const EVENTS_PER_TURN: u32 = 512;
/// In an [`Allowance`], a line of the input or an element of a reply counts as this many further bytes.
const LINE_BYTES: usize = 128;
/// The same for a read, a write or a reply.
const EVENT_BYTES: usize = 2 << 10;

/// One client.
pub(crate) struct Connection<S> {
    shared: Arc<Shared>,
    socket: S,
    session: Session,
    slot: Slot,
    parser: Parser,
    pipeline: Pipeline,
    phase: Phase,
    input: BytesMut,
    output: Output,
    /// What follows the output of a long array.
    rest: Option<ArrayRest>,
    /// Covers the input, and all requests that have no reply yet.
    request_room: Room,
    /// Covers the output, and the reply that is being collected.
    reply_room: Room,
    /// Whether the parser has consumed all that it can.
    needs_input: bool,
    /// Whether the client has closed its side. The requests that it has sent still run.
    has_input_ended: bool,
    /// Whether TLS may still hold written bytes.
    needs_flush: bool,
    /// How fast the client sends a request that it has begun.
    request_pace: Pace,
    /// How fast the client reads. Requests count too, because many clients send a whole pipeline first.
    reply_pace: ReaderPace,
    allowance: Allowance,
    /// What parsing the last read takes of the allowance, while the parser waits for that.
    owed_bytes: usize,
    /// Ends the connection, if it is idle and has a timeout.
    idle_timer: Option<Pin<Box<Sleep>>>,
    /// Set once the node is stopping, the connection is displaced, or its client must reconnect.
    drain: Option<Drain>,
    /// Limits how long a connection stays open without a regular slot.
    deadline: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// A connection that must close refuses new commands, so that their client knows that they were not applied. The
/// connection closes once every command has its reply, and either one was refused or the timer has ended.
#[derive(Default)]
struct Drain {
    /// Starts after the last reply, because a client may answer that reply with its next command.
    timer: Option<Pin<Box<Sleep>>>,
    has_refused: bool,
}

/// The elements of an array, or the replies of a transaction, that are not encoded yet.
struct ArrayRest {
    /// An array in a transaction lies on top of the transaction's rest.
    lists: Vec<std::vec::IntoIter<Reply>>,
    /// The memory of their values, and of the whole list.
    bytes: usize,
    version: Version,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// No further command begins. Those in progress get their replies.
    Closing,
    /// The client is gone. Writes in progress still end, so that none stays half done.
    Abandoned,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn new(socket: S, session: Session, slot: Slot) -> Self {
        let (shared, budget) = (Arc::clone(&session.shared), session.budget.clone());
        Self {
            socket,
            session,
            parser: Parser::new(shared.request_bytes_max()),
            pipeline: Pipeline::new(Arc::clone(&shared), budget),
            phase: Phase::Open,
            input: BytesMut::new(),
            output: Output::default(),
            rest: None,
            request_room: Room::for_requests(),
            reply_room: Room::for_replies(),
            needs_input: true,
            has_input_ended: false,
            needs_flush: false,
            request_pace: Pace::new(&shared.settings.http, shared.store.clock),
            reply_pace: shared.door.reader_pace(&shared.settings.http),
            allowance: shared.door.allowance(),
            owed_bytes: 0,
            idle_timer: None,
            drain: None,
            deadline: (slot.status() == Status::Reserved).then(|| Box::pin(slot.patience()) as _),
            slot,
            shared,
        }
    }

    /// Serves until the client leaves, the node stops, or the connection loses its slot.
    pub(crate) async fn run(mut self) {
        let mut stop = self.slot.closing();
        let mut stopped = pin!(stop_requested(&mut stop));
        let mut events = 0;
        loop {
            self.begin_commands();
            if self.phase != Phase::Open && self.pipeline.is_empty() && !self.has_output() {
                break;
            }
            if self.phase == Phase::Abandoned && self.pipeline.has_only_late_reads() {
                break self.pipeline.give_up();
            }
            tokio::select! {
                biased;
                () = stopped.as_mut(), if self.drain.is_none() => self.begin_drain(),
                event = poll_fn(|cx| self.poll_event(cx)) => {
                    if let Err(closure) = event {
                        self.abandon(closure);
                    }
                }
            }
            events = (events + 1) % EVENTS_PER_TURN;
            if events == 0 || self.output.held_bytes() > PIECE_BYTES {
                tokio::task::yield_now().await;
            }
        }
        if self.phase == Phase::Closing {
            let patience = self.shared.settings.http.body_timeout;
            let (socket, slot) = self.into_socket();
            match slot.status() {
                Status::Reserved | Status::DisplacedIdle => sockets::close_now(socket, &[]).await,
                Status::Regular | Status::Displaced => {
                    sockets::close_until_stop(socket, &[], patience, &mut slot.closing()).await;
                }
            }
        }
    }

    /// Frees the buffers and their shares.
    fn into_socket(self) -> (S, Slot) {
        (self.socket, self.slot)
    }

    fn begin_drain(&mut self) {
        self.drain = Some(Drain::default());
        if self.slot.status().is_displaced() {
            self.shared.metrics.count_closure(Closure::Displaced);
            self.deadline = Some(Box::pin(tokio::time::sleep(self.shared.settings.shutdown_grace)));
        }
    }

    /// Plans a request for the client's tenant. A reserved connection becomes regular, or is refused, as soon as
    /// the client has signed in.
    fn receive(&mut self, request: Request, held: usize) -> (Plan, Envelope) {
        let has_room = |bytes| self.request_room.fit(&self.shared.door, held + bytes);
        let planned = commands::receive(&mut self.session, request, has_room);
        tenants::switch_to(self.session.identify_in(&self.slot));
        if self.slot.status() == Status::Reserved && !self.session.is_anonymous() {
            return self.refuse_connection();
        }
        planned
    }

    /// Ends a reserved connection, and returns its last reply.
    fn refuse_connection(&mut self) -> (Plan, Envelope) {
        self.shared.count_refused_connection();
        self.phase = Phase::Closing;
        self.deadline = Some(Box::pin(self.slot.patience()));
        (Plan::reply(Error::too_many_clients()), Envelope::new(self.session.version))
    }

    /// Handles the end of [`deadline`](Self::deadline).
    fn end_if_overdue(&mut self) {
        match self.slot.status() {
            Status::Regular => {}
            Status::Reserved if self.phase == Phase::Open => {
                let (plan, envelope) = self.refuse_connection();
                self.pipeline.push(plan, envelope, &self.session);
            }
            Status::Reserved | Status::Displaced | Status::DisplacedIdle => self.drop_buffers(),
        }
    }

    /// Hands the requests in the input to the pipeline, while it takes them.
    fn begin_commands(&mut self) {
        let held = self.input.len() + self.held_request_bytes();
        // A deferred request is in progress, so a stopping node answers it too.
        if self.phase != Phase::Abandoned
            && self.pipeline.is_open()
            && let Some((plan, envelope)) = commands::resume(&mut self.session, |bytes| {
                self.request_room.fit(&self.shared.door, held + bytes)
            })
        {
            self.pipeline.push(plan, envelope, &self.session);
        }
        while self.phase == Phase::Open && !self.needs_input && self.pipeline.is_open() {
            let held = self.input.len() + self.held_request_bytes();
            let mut has_room = |bytes| self.request_room.fit(&self.shared.door, held + bytes);
            let is_anonymous = self.session.is_anonymous();
            let (plan, envelope) =
                match self.parser.parse(&mut self.input, is_anonymous, &mut has_room) {
                    Ok(Parsed::Request(request)) if is_from_a_browser(&request) => {
                        let peer = self.session.peer;
                        tracing::warn!(%peer, "closing a Redis connection that speaks HTTP");
                        return self.abandon(Closure::Malformed);
                    }
                    Ok(Parsed::Request(request)) if let Some(drain) = &mut self.drain => {
                        drain.has_refused = true;
                        let reason = if self.slot.status().is_displaced() {
                            Error::displaced()
                        } else {
                            let reason = self.session.reason_to_reconnect();
                            reason.unwrap_or_else(|| Error::of_ask(AskError::Stopping, false))
                        };
                        commands::receive_while_closing(&mut self.session, &request, reason)
                    }
                    Ok(Parsed::Request(request)) => self.receive(request, held),
                    Ok(Parsed::Skipped(reason)) => {
                        commands::receive_skipped(&mut self.session, reason)
                    }
                    Ok(Parsed::Incomplete) => {
                        self.needs_input = true;
                        break;
                    }
                    // The commands in progress will give memory back.
                    Ok(Parsed::Waiting) if !self.pipeline.is_empty() => break,
                    Ok(Parsed::Waiting) => {
                        self.parser.skip();
                        continue;
                    }
                    Err(error) => {
                        self.shared.metrics.count_closure(Closure::Malformed);
                        self.phase = Phase::Closing;
                        let envelope = Envelope::of_request(self.session.version);
                        (Plan::reply(Error::naming(format!("Protocol error: {error}"))), envelope)
                    }
                };
            self.pipeline.push(plan, envelope, &self.session);
            self.needs_input = self.is_between_requests();
            if self.session.has_quit {
                self.phase = Phase::Closing;
            }
        }
        let has_no_request = self.needs_input && self.session.deferred.is_none();
        if self.phase == Phase::Open && self.has_input_ended && has_no_request {
            self.phase = Phase::Closing;
        }
        release_if_large(&mut self.input);
        self.fit_requests(0);
    }

    /// Does the next thing that is possible. Replies come first, so that one write carries many.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Closure>> {
        if self.deadline.take_if(|deadline| deadline.as_mut().poll(cx).is_ready()).is_some() {
            self.end_if_overdue();
            return Poll::Ready(Ok(()));
        }
        if self.owed_bytes > 0 {
            return self.poll_parse(cx).map(Ok);
        }
        if self.is_kept_open_by_input() && self.poll_drain_timer(cx).is_ready() {
            self.phase = Phase::Closing;
            return Poll::Ready(Ok(()));
        }
        ready!(self.allowance.poll_allows(cx, EVENT_BYTES));
        self.allowance.spend(EVENT_BYTES);
        let buffered = self.output.held_bytes();
        if let Poll::Ready(elements) = self.poll_reply(cx) {
            let encoded = self.output.held_bytes().saturating_sub(buffered);
            self.allowance.spend(encoded + elements * LINE_BYTES);
            return Poll::Ready(Ok(()));
        }
        let transferred = match self.poll_write(cx) {
            Poll::Pending => self.poll_read(cx),
            written @ Poll::Ready(_) => written,
        };
        let Poll::Ready(transferred) = transferred else {
            self.allowance.rest(self.has_output());
            if self.poll_drained(cx).is_ready() {
                self.phase = Phase::Closing;
                return Poll::Ready(Ok(()));
            }
            return self.poll_timeouts(cx).map(Err);
        };
        self.idle_timer = None;
        self.slot.note_busy();
        Poll::Ready(transferred.map(|bytes| self.reply_pace.advance(bytes)).map_err(|error| {
            tracing::debug!(%error, "a Redis connection has failed");
            Closure::Broken
        }))
    }

    /// Encodes the next reply, or a piece of it. Returns the number of its elements.
    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        if self.rest.is_some() {
            return self.put_piece();
        }
        let (door, buffered) = (&self.shared.door, self.output.held_bytes());
        let fits = self.reply_room.fit(door, buffered + self.pipeline.outcome_bytes());
        if buffered > SMALL_BYTES_MAX && !(fits && self.may_buffer(buffered)) {
            return Poll::Pending;
        }
        let has_room = |bytes| self.reply_room.fit(door, buffered + bytes);
        let (mut reply, version) =
            ready!(self.pipeline.poll_reply(cx, &mut self.allowance, has_room));
        // Clients read their token and choose their node only when they connect. Closing after any other
        // reply, such as one of the handshake, would make them reconnect for ever without seeing the reason.
        if let Reply::Error(error) = &reply
            && self.session.reason_to_reconnect().is_some_and(|it| it.kind == error.kind)
        {
            self.drain.get_or_insert_default().has_refused = true;
        }
        // go-redis repeats a whole pipeline if its first command is told to try again.
        if !self.pipeline.is_empty() || !self.is_between_requests() {
            reply = reply.without_retry();
        }
        let bytes = |elements: &[Reply]| elements.iter().map(Reply::bulk_bytes).sum();
        let (is_array, count) = (matches!(reply, Reply::Array(_)), reply.element_count());
        match reply {
            _ if self.phase == Phase::Abandoned => {}
            Reply::Array(elements) | Reply::Sequence(elements)
                if let bytes @ PIECE_BYTES.. = bytes(&elements)
                    && let bytes = bytes + elements.capacity() * size_of::<Reply>()
                    && self.reply_room.fit(&self.shared.door, buffered + bytes) =>
            {
                if is_array {
                    self.output.push(&Reply::ArrayHead(elements.len()), version);
                }
                self.rest = Some(ArrayRest { lists: vec![elements.into_iter()], bytes, version });
            }
            reply => self.put(reply, version),
        }
        Poll::Ready(count)
    }

    /// Encodes further elements of a long array, once the output is nearly written.
    fn put_piece(&mut self) -> Poll<usize> {
        let Some(mut rest) = self.rest.take_if(|_| self.output.held_bytes() <= SMALL_BYTES_MAX)
        else {
            return Poll::Pending;
        };
        let mut count = 0;
        while self.output.held_bytes() < PIECE_BYTES
            && let Some(list) = rest.lists.last_mut()
        {
            match list.next().map(|element| (element.bulk_bytes(), element)) {
                Some((PIECE_BYTES.., Reply::Array(inner))) => {
                    self.output.push(&Reply::ArrayHead(inner.len()), rest.version);
                    rest.lists.push(inner.into_iter());
                }
                Some((bytes, element)) => {
                    (rest.bytes, count) = (rest.bytes - bytes, count + 1 + element.element_count());
                    self.output.push(&element, rest.version);
                }
                None => drop(rest.lists.pop()),
            }
        }
        // The reply has begun, so it goes on even without room.
        self.reply_room.fit(&self.shared.door, self.output.held_bytes() + rest.bytes);
        self.rest = rest.lists.iter().any(|list| list.len() > 0).then_some(rest);
        Poll::Ready(count)
    }

    /// Appends a reply to the output, or an error if the reply is large and finds no memory.
    fn put(&mut self, reply: Reply, version: Version) {
        if let Reply::Sequence(replies) = reply {
            return replies.into_iter().for_each(|reply| self.put(reply, version));
        }
        let before = self.output.held_bytes();
        let mut fits = |bytes| {
            bytes <= SMALL_BYTES_MAX || self.reply_room.fit(&self.shared.door, before + bytes)
        };
        // The values need room before they are copied. The exact size is known only afterwards.
        if fits(reply.bulk_bytes()) {
            let encoded = self.output.push(&reply, version);
            if fits(encoded) {
                return;
            }
            self.output.undo_push(encoded);
        }
        let error = Error::reply_dropped();
        accounting::count_dropped_reply(&self.session, error.kind);
        let is_of_script = matches!(reply, Reply::Encoded(_));
        self.output.push(&Reply::Error(if is_of_script { error.loud() } else { error }), version);
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.has_output() {
            return Poll::Pending;
        }
        let mut written = 0;
        if self.output.is_empty() {
            ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        } else {
            ready!(self.allowance.poll_allows(cx, self.output.held_bytes()));
            written = ready!(self.output.poll_write(cx, Pin::new(&mut self.socket)))?;
            self.allowance.spend(written);
            self.shared.metrics.count_written(written);
        }
        self.needs_flush = written > 0;
        Poll::Ready(Ok(written))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let reads_ahead = self.has_output() && self.may_buffer(self.input.len());
        let may_read = self.needs_input || (reads_ahead && self.fit_requests(READ_BYTES));
        if self.phase != Phase::Open || self.has_input_ended || !may_read {
            return Poll::Pending;
        }
        if self.parser.is_in_long_request() {
            ready!(self.allowance.poll_within_slice(cx));
        }
        self.input.reserve(READ_BYTES);
        let bytes = match ready!(pin!(self.socket.read_buf(&mut self.input)).poll(cx)) {
            // Most clients close TLS without a word.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            read => read?,
        };
        self.shared.metrics.count_read(bytes);
        self.request_pace.advance(bytes);
        let lines = memchr::memchr_iter(b'\n', &self.input[self.input.len() - bytes..]).count();
        (self.has_input_ended, self.owed_bytes) = (bytes == 0, bytes + lines * LINE_BYTES);
        // If that is pending, the next event continues it.
        let _allowed = self.poll_parse(cx);
        Poll::Ready(Ok(bytes))
    }

    /// Lets the parser have the last read. One read may hold 2,000 words, and hundreds may arrive in one round.
    fn poll_parse(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.allowance.poll_allows(cx, self.owed_bytes));
        self.allowance.spend(std::mem::take(&mut self.owed_bytes));
        self.needs_input = false;
        Poll::Ready(())
    }

    /// Ready when a stopping node may close the connection. Call this only if the socket has no input.
    fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_quiet = self.drain.is_some()
            && self.pipeline.is_empty()
            && !self.has_output()
            && self.is_between_requests();
        match self.drain.as_ref().filter(|_| is_quiet) {
            Some(drain) if drain.has_refused => Poll::Ready(()),
            Some(_) => self.poll_drain_timer(cx),
            None => Poll::Pending,
        }
    }

    /// Whether a stopping node has answered all that it has read, but the client may never pause.
    fn is_kept_open_by_input(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.has_refused || !self.is_between_requests())
            && self.phase == Phase::Open
            && self.needs_input
            && self.pipeline.is_empty()
    }

    fn poll_drain_timer(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(drain) = &mut self.drain else { return Poll::Pending };
        let time = self.slot.drain_time(self.shared.settings.shutdown_grace);
        drain.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(time))).as_mut().poll(cx)
    }

    fn poll_timeouts(&mut self, cx: &mut Context<'_>) -> Poll<Closure> {
        if self.has_output() {
            let holds_request_memory = self.request_room.has_share();
            return self
                .reply_pace
                .poll_exhausted(cx, holds_request_memory)
                .map(|()| Closure::Slow);
        }
        if !self.pipeline.is_empty() {
            return Poll::Pending;
        }
        if !self.is_between_requests() {
            return self.request_pace.poll_exhausted(cx).map(|()| Closure::Slow);
        }
        if self.session.transaction.is_none() && self.session.watch.is_none() {
            self.slot.note_idle(|| self.shared.store.clock.monotonic());
        }
        let settings = &self.shared.settings;
        let is_anonymous = self.session.is_anonymous();
        let timeout =
            if is_anonymous { settings.http.header_timeout } else { settings.redis.idle_timeout };
        if timeout.is_zero() {
            return Poll::Pending;
        }
        let timer = self.idle_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        timer.as_mut().poll(cx).map(|()| Closure::Idle)
    }

    fn abandon(&mut self, closure: Closure) {
        tracing::debug!(peer = %self.session.peer, kind = closure.name(), "closing a connection");
        self.shared.metrics.count_closure(closure);
        self.drop_buffers();
    }

    /// Gives up on the client.
    fn drop_buffers(&mut self) {
        (self.phase, self.needs_flush) = (Phase::Abandoned, false);
        (self.input, self.output, self.rest) = (BytesMut::new(), Output::default(), None);
    }

    fn has_output(&self) -> bool {
        !self.output.is_empty() || self.needs_flush || self.rest.is_some()
    }

    fn is_between_requests(&self) -> bool {
        self.input.is_empty() && self.parser.is_idle()
    }

    /// Whether a buffer of this size may grow. A client without a token gets no shared memory.
    fn may_buffer(&self, bytes: usize) -> bool {
        bytes < BUFFERED_BYTES_MAX && !self.session.is_anonymous()
    }

    fn held_request_bytes(&self) -> usize {
        self.pipeline.request_bytes() + self.session.queued_bytes()
    }

    fn fit_requests(&mut self, further_bytes: usize) -> bool {
        let bytes = self.input.len() + self.parser.bytes() + self.held_request_bytes();
        self.request_room.fit(&self.shared.door, bytes + further_bytes)
    }
}

/// A web page can make a browser send HTTP to this port, and the lines of its body would be commands.
fn is_from_a_browser(request: &Request) -> bool {
    [&b"post"[..], b"host:"].iter().any(|word| request.words[0].eq_ignore_ascii_case(word))
}

/// Gives back the memory of an empty buffer that once was large.
fn release_if_large(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(SMALL_BYTES_MAX + 1) {
        *buffer = BytesMut::new();
    }
}
