//! The crate's fuzz target: reads arbitrary bytes as frames, as a method, and as a record's
//! properties. All that it can read must come back the same from frames and from a record.

use bytes::{Buf, Bytes};

use crate::death::{Death, Reason};
use crate::frame::{Assembler, Command, Content, Frame, FrameKind, OVERHEAD_BYTES};
use crate::handshake::{Capabilities, client_name, credentials};
use crate::limits::{MAX_BODY_BYTES, MAX_FRAME_BYTES, MIN_FRAME_BYTES};
use crate::message::{Message, Publication};
use crate::method::{Deliver, Method};
use crate::properties::Properties;
use crate::record::{PROPERTIES_HEADER, Record};
use crate::writer::Writer;

/// Returns the number of valid commands in the bytes.
pub fn target(data: &[u8]) -> usize {
    let mut bytes = Bytes::copy_from_slice(data);
    let record = Record {
        key: Some(bytes.clone()),
        value: None,
        headers: vec![(PROPERTIES_HEADER.to_owned(), Some(bytes.clone()))],
    };
    check_message(record.into_message("queue"));
    if let Ok(method) = Method::decode(data) {
        check_command(method, Content::default());
    }
    let (mut assembler, mut count) = (Assembler::default(), 0);
    while let Ok(Some(frame)) = Frame::take(&mut bytes, MAX_FRAME_BYTES) {
        if let Ok(Some(Command { method, content })) = assembler.push(frame, MAX_BODY_BYTES) {
            check_command(method, content);
            count += 1;
        }
    }
    count
}

fn check_command(method: Method, content: Content) {
    let mut encoded = Vec::new();
    method.encode(&mut encoded);
    assert_eq!(Method::decode(&encoded).as_ref(), Ok(&method));
    assert_eq!(content.properties().encode(), content.properties);
    check_frames(&method, &content);
    match method {
        Method::ConnectionStartOk(login) => {
            credentials(&login);
            Capabilities::of(login.properties.view());
            client_name(login.properties.view());
        }
        Method::BasicPublish(publish) => {
            if let Ok(publication) = Publication::new(publish, content, "guest", Some("replies")) {
                check_message(publication.message);
            }
        }
        _ => {}
    }
}

/// A command must survive the smallest frames, apart from headers that fit in no frame.
fn check_frames(method: &Method, content: &Content) {
    let sent = Command {
        method: method.clone(),
        content: content.fitted(MIN_FRAME_BYTES).unwrap_or_else(|| content.clone()),
    };
    let mut writer = Writer::new(MIN_FRAME_BYTES);
    if method.kind().has_content() {
        writer.message(1, method, &sent.content);
    } else {
        writer.method(1, method);
    }
    let mut bytes = writer.copy_to_bytes(writer.remaining());
    let (mut assembler, mut received) = (Assembler::default(), Vec::new());
    while let Some(frame) = Frame::take(&mut bytes, usize::MAX).expect("a written frame is valid") {
        assert!(frame.kind != FrameKind::Body || frame.payload.len() + OVERHEAD_BYTES <= MIN_FRAME_BYTES);
        assert!(frame.kind != FrameKind::Header || frame.payload.len() <= MAX_FRAME_BYTES);
        let command = assembler.push(frame, usize::MAX);
        received.extend(command.expect("a written command is valid"));
    }
    assert!(bytes.is_empty());
    assert_eq!(received, [sent]);
}

/// A message must survive the log, and stay readable whatever a broker adds.
fn check_message(mut message: Message) {
    assert_eq!(Record::of(message.clone(), 0).into_message("queue"), message);
    let death = Death {
        queue: "queue",
        reason: Reason::Expired,
        time_ms: 0,
        exchange: "dead",
        routing_key: None,
    };
    death.apply(&mut message);
    message.set_delivery_count(1);
    check_frames(&Method::BasicDeliver(Deliver::default()), &message.content);
    let headers = Properties::parse(&message.content.properties).and_then(|properties| properties.headers);
    assert!(headers.is_some_and(|headers| headers.get("x-death").is_some()));
}
