//! What a node does to its process. Each test runs in a child process, so that no other test interferes.

use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;
use std::{env, fs, io, thread};

use dynamo_test_node::TestNode;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::serving::exercise;

/// Returns `true` in the child. The parent runs the calling test again in a child, and checks that it
/// passes, leaves no files, and sends nothing to the service manager.
fn is_child() -> bool {
    const MARKER: &str = "IS_ISOLATED_TEST";
    if env::var_os(MARKER).is_some() {
        return true;
    }
    let root = tempfile::tempdir().unwrap();
    let (temporary, socket) = (root.path().join("tmp"), root.path().join("notify"));
    fs::create_dir(&temporary).unwrap();
    let service_manager = UnixDatagram::bind(&socket).unwrap();
    // `dynamo-node` would change both of these values.
    let output = Command::new("sh")
        .args(["-c", "umask 022 && ulimit -Sn 256 && exec \"$0\" --exact \"$1\""])
        .arg(env::current_exe().unwrap())
        .arg(thread::current().name().unwrap())
        .env(MARKER, "1")
        .env("TMPDIR", &temporary)
        .env("NOTIFY_SOCKET", &socket)
        .env("DYNAMO_HTTP_TOKEN", "a-token-that-the-node-must-ignore")
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && text.contains(" 1 passed"), "{}: {text}", output.status);
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
    service_manager.set_nonblocking(true).unwrap();
    assert_eq!(service_manager.recv(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    false
}

/// The umask, signal dispositions, resource limits, and the calling thread's priority.
fn process_state() -> Vec<String> {
    let [status, limits, stat] = ["status", "limits", "stat"]
        .map(|name| fs::read_to_string(format!("/proc/thread-self/{name}")).unwrap());
    let fields = ["Umask", "SigBlk", "SigIgn", "SigCgt"]
        .map(|name| status.lines().find(|line| line.starts_with(name)).unwrap());
    let niceness = stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap();
    fields.into_iter().chain([&limits, niceness]).map(str::to_owned).collect()
}

/// The numbers of open files and of threads, without the thread pool that all RocksDB databases share.
fn resources() -> (usize, usize) {
    let files = fs::read_dir("/proc/self/fd").unwrap().count();
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    (files, names.filter(|name| !name.starts_with("rocksdb:")).count())
}

/// Waits, because the kernel may still list a thread that is exiting.
async fn assert_released(before: (usize, usize)) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for _ in 0..3000 {
        if resources() == before {
            break;
        }
        ticks.tick().await;
    }
    assert_eq!(resources(), before);
}

#[tokio::test]
async fn a_node_leaves_its_process_as_it_found_it() {
    static HOOK_RAN: AtomicBool = AtomicBool::new(false);
    if !is_child() {
        return;
    }
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        HOOK_RAN.store(true, Ordering::Relaxed);
        print(panic);
    }));
    let (state, before) = (process_state(), resources());

    let node = TestNode::start().await.unwrap();
    let connections =
        [node.http_address(), node.redis_address()].map(|at| TcpStream::connect(at).unwrap());
    exercise(&node, 1).await;
    assert_eq!(process_state(), state);
    assert!(!tracing::dispatcher::has_been_set());
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());

    // A failing test drops its node while connections are still open.
    assert!(!HOOK_RAN.load(Ordering::Relaxed));
    catch_unwind(AssertUnwindSafe(move || {
        let _node = node;
        panic!("the application's test fails");
    }))
    .unwrap_err();
    assert!(HOOK_RAN.load(Ordering::Relaxed));
    drop(connections);
    assert_released(before).await;
}

#[tokio::test]
async fn a_failed_or_cancelled_start_leaves_nothing_behind() {
    if !is_child() {
        return;
    }
    let before = resources();
    fs::remove_dir(env::temp_dir()).unwrap();
    let error = TestNode::start().await.unwrap_err();
    assert_eq!(error.to_string(), "the Dynamo test node cannot create its directory in TMPDIR");
    fs::create_dir(env::temp_dir()).unwrap();

    let mut start = Box::pin(TestNode::start());
    drop(start.as_mut().poll(&mut Context::from_waker(Waker::noop())));
    drop(start);
    assert_eq!(fs::read_dir(env::temp_dir()).unwrap().count(), 0);
    assert_released(before).await;
}

#[tokio::test]
async fn a_panic_in_the_event_loop_fails_the_test_without_aborting_the_process() {
    if !is_child() {
        return;
    }
    // The event loop logs when it ends, so a subscriber can make it panic.
    let panics = dynamic_filter_fn(|event, _| {
        assert_ne!(event.target(), "dynamo_runtime::event_loop");
        false
    });
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(panics)).unwrap();
    let before = resources();
    let node = TestNode::start().await.unwrap();
    let panic = catch_unwind(AssertUnwindSafe(|| drop(node))).unwrap_err();
    let message = panic.downcast::<String>().unwrap();
    assert!(message.contains("its thread panicked"), "{message}");
    assert_released(before).await;
}
