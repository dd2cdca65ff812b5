//! Commands about the connection itself, most of which clients send when they connect.

use bytes::Bytes;
use dynamo_types::Bucket;

use super::server::REDIS_VERSION;
use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::error::{Error, quoted};
use crate::key_counts::databases;
use crate::plan::Plan;
use crate::reply::{Reply, Version};

/// The longest name of a connection, which keeps it for as long as it lasts.
const NAME_BYTES_MAX: usize = 1024;

pub(super) fn hello(session: &mut Session, mut arguments: Arguments) -> Planned {
    let version = match arguments.left() {
        [] => session.version,
        _ => match arguments.integer() {
            Ok(2) => Version::Resp2,
            Ok(3) => Version::Resp3,
            Ok(_) => return Err(Error::with_code("NOPROTO", "unsupported protocol version")),
            Err(_) => {
                return Err(Error::mistake("Protocol version is not an integer or out of range"));
            }
        },
    };
    let (mut credentials, mut name) = (None, session.name.clone());
    while let Some((option, word)) = arguments.option() {
        match (option.as_str(), arguments.left().len()) {
            ("auth", 2..) => credentials = Some((arguments.word()?, arguments.word()?)),
            ("setname", 1..) => name = checked_name(arguments.word()?)?,
            _ => {
                let text = format!("Syntax error in HELLO option '{}'", quoted(&word));
                return Err(Error::naming(text));
            }
        }
    }
    if let Some((user, token)) = credentials {
        session.authenticate(Some(&user), &token)?;
    }
    if session.is_anonymous() {
        return Err(Error::with_code(
            "NOAUTH",
            "HELLO must be called with the client already authenticated, otherwise the HELLO \
             <proto> AUTH <user> <pass> option can be used to authenticate the client and select \
             the RESP protocol version at the same time",
        ));
    }
    (session.version, session.name) = (version, name);
    Ok(Plan::reply(Reply::map([
        ("server", "redis".into()),
        ("version", REDIS_VERSION.into()),
        ("proto", Reply::Integer(version as i64)),
        ("id", Reply::count(session.id)),
        ("mode", "standalone".into()),
        ("role", "master".into()),
        ("modules", Reply::Array(Vec::new())),
    ])))
}

pub(super) fn auth(session: &mut Session, mut arguments: Arguments) -> Planned {
    arguments.expect_at_most(2)?;
    let user = if arguments.left().len() == 2 { Some(arguments.word()?) } else { None };
    session.authenticate(user.as_deref(), &arguments.word()?)?;
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn select(session: &mut Session, mut arguments: Arguments) -> Planned {
    let Ok(index) = i32::try_from(arguments.integer()?) else {
        let (min, max) = (i32::MIN, i32::MAX);
        let text = format!("value is out of range, value must between {min} and {max}");
        return Err(Error::naming(text));
    };
    let bucket = u32::try_from(index).ok().and_then(Bucket::of_redis_database);
    session.database = bucket.ok_or(Error::mistake("DB index is out of range"))?;
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn ping(arguments: Arguments) -> Planned {
    match arguments.left() {
        [] => Ok(Plan::reply(Reply::Status("PONG"))),
        [message] => Ok(Plan::reply(message.clone())),
        _ => Err(Error::arity("ping")),
    }
}

pub(super) fn echo(mut arguments: Arguments) -> Planned {
    Ok(Plan::reply(arguments.word()?))
}

pub(super) fn quit(session: &mut Session, _: Arguments) -> Planned {
    session.has_quit = true;
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn reset(session: &mut Session, _: Arguments) -> Planned {
    session.reset();
    Ok(Plan::reply(Reply::Status("RESET")))
}

pub(super) fn client_id(session: &mut Session, _: Arguments) -> Planned {
    Ok(Plan::reply(Reply::count(session.id)))
}

pub(super) fn client_getname(session: &mut Session, _: Arguments) -> Planned {
    Ok(Plan::reply(session.name.clone()))
}

pub(super) fn client_setname(session: &mut Session, mut arguments: Arguments) -> Planned {
    session.name = checked_name(arguments.word()?)?;
    Ok(Plan::reply(Reply::OK))
}

/// Checks what a library says of itself. No command shows it, so the connection does not keep it.
pub(super) fn client_setinfo(_: &mut Session, mut arguments: Arguments) -> Planned {
    if arguments.take("lib-name") || arguments.take("lib-ver") {
        return Ok(Plan::reply(Reply::OK));
    }
    Err(Error::naming(format!("Unrecognized option '{}'", quoted(&arguments.word()?))))
}

/// The fields of Redis that the connection knows.
pub(super) fn client_info(session: &mut Session, arguments: Arguments) -> Planned {
    let database = databases().find(|(_, bucket)| bucket == session.bucket());
    let (database, _) = database.expect("SELECT accepts only these databases");
    Ok(Plan::reply(Reply::Text(format!(
        "id={} addr={} name={} db={database} sub=0 psub=0 ssub=0 cmd={} user={} redir=-1 resp={}\n",
        session.id,
        session.peer,
        String::from_utf8_lossy(session.name.as_deref().unwrap_or_default()),
        arguments.command,
        session.credential(arguments.command)?.principal,
        session.version as u8
    ))))
}

/// Tracking is refused, so it is always off.
pub(super) fn client_trackinginfo(_: &mut Session, _: Arguments) -> Planned {
    Ok(Plan::reply(Reply::map([
        ("flags", Reply::set(["off"])),
        ("redirect", Reply::Integer(-1)),
        ("prefixes", Reply::Array(Vec::new())),
    ])))
}

/// The listener closes no connection to free memory, so both modes mean the same.
pub(super) fn client_no_evict(_: &mut Session, mut arguments: Arguments) -> Planned {
    let is_mode = arguments.take("on") || arguments.take("off");
    is_mode.then(|| Plan::reply(Reply::OK)).ok_or(Error::SYNTAX)
}

/// An empty name removes the name.
fn checked_name(name: Bytes) -> Result<Option<Bytes>, Error> {
    if !name.iter().all(u8::is_ascii_graphic) {
        let text = "Client names cannot contain spaces, newlines or special characters.";
        return Err(Error::mistake(text));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::naming(format!("Client names have at most {NAME_BYTES_MAX} bytes.")));
    }
    Ok((!name.is_empty()).then_some(name))
}
