//! The codec as a whole.

use std::assert_matches;

use bytes::{Buf, Bytes, BytesMut};

use crate::limits::{MAX_BODY_BYTES, MAX_FRAME_BYTES};
use crate::method::{Close, Publish, QueueDeclare};
use crate::{Assembler, Command, Content, Frame, Method, MethodKind, ReplyCode, Table, Value, Writer, fuzz};

/// Frames by the specification: a durable, auto-delete queue, and a mandatory message for it.
const DECLARE: &[u8] = b"\x01\0\x01\0\0\0\x11\0\x32\0\x0a\0\0\x01q\x0a\0\0\0\x04\x01at\x01\xce";
const PUBLISH: &[u8] = b"\x01\0\x01\0\0\0\x0a\0\x3c\0\x28\0\0\0\x01q\x01\xce";
const HEADER: &[u8] = b"\x02\0\x01\0\0\0\x16\0\x3c\0\0\0\0\0\0\0\0\0\x02\x30\0\0\0\0\x03\x01hV\x02\xce";
const BODY: &[u8] = b"\x03\0\x01\0\0\0\x02hi\xce";

fn read(bytes: impl Into<Bytes>, max_body_bytes: usize) -> Vec<Result<Command, ReplyCode>> {
    let mut bytes: Bytes = bytes.into();
    let (mut assembler, mut all) = (Assembler::default(), Vec::new());
    while let Some(frame) = Frame::take(&mut bytes, MAX_FRAME_BYTES).unwrap() {
        let command = assembler.push(frame, max_body_bytes);
        all.extend(command.map_err(|error| error.code).transpose());
    }
    all
}

#[test]
fn known_frames_are_read_and_written_exactly() {
    let bytes = Bytes::from([DECLARE, PUBLISH, HEADER, BODY].concat());
    let commands: Vec<_> = read(bytes.clone(), 2).into_iter().flatten().collect();
    let declare = Method::QueueDeclare(QueueDeclare {
        queue: "q".to_owned(),
        durable: true,
        auto_delete: true,
        arguments: Table::from_iter([("a", Value::Bool(true))]),
        ..QueueDeclare::default()
    });
    assert_eq!(commands[0].method, declare);
    let Command { method, content } = &commands[1];
    assert_eq!(content.properties().delivery_mode, Some(2));
    assert!(
        bytes.as_ptr_range().contains(&content.body.as_ptr()),
        "the body was copied"
    );
    let mut writer = Writer::new(MAX_FRAME_BYTES);
    writer.method(1, &declare);
    writer.message(1, method, content);
    assert_eq!(writer.copy_to_bytes(writer.remaining()), bytes);
}

#[test]
fn every_method_is_found_by_its_ids() {
    for kind in MethodKind::ALL {
        let (class, id) = kind.ids();
        let payload = [&class.to_be_bytes()[..], &id.to_be_bytes(), &[0; 32]].concat();
        assert_eq!(Method::decode(&payload).unwrap().kind(), *kind);
        fuzz::target(&payload);
    }
}

#[test]
fn large_body_survives_small_frames_and_partial_writes() {
    let command = Command {
        method: Method::BasicPublish(Publish::default()),
        content: Content {
            body: (0..150_000_u32).map(|at| (at % 251) as u8).collect(),
            ..Content::default()
        },
    };
    for frame_max in [4096, 70_000] {
        let mut writer = Writer::new(frame_max);
        writer.message(1, &command.method, &command.content);
        let (mut input, mut assembler, mut last) = (BytesMut::new(), Assembler::default(), None);
        while writer.has_remaining() {
            input.extend_from_slice(&writer.copy_to_bytes(writer.remaining().min(999)));
            while let Some(frame) = Frame::take(&mut input, frame_max - 8).unwrap() {
                last = assembler.push(frame, MAX_BODY_BYTES).unwrap();
            }
        }
        assert_eq!(last.as_ref(), Some(&command));
    }
}

#[test]
fn frame_out_of_order_is_unexpected() {
    for frames in [&[HEADER][..], &[PUBLISH, BODY], &[PUBLISH, HEADER, DECLARE]] {
        assert_eq!(read(frames.concat(), 2), [Err(ReplyCode::UnexpectedFrame)]);
    }
}

#[test]
fn oversized_body_is_refused_and_skipped() {
    let all = read([PUBLISH, HEADER, BODY, DECLARE].concat(), 1);
    assert_matches!(all[..], [Err(ReplyCode::PreconditionFailed), Ok(_)]);
}

#[test]
fn wrong_size_type_or_end_is_a_frame_error() {
    for bytes in [
        &b"\x03\0\x01\0\x02\0\x01"[..],
        b"\0\0\0\0\0\0\0\xce",
        b"\x08\0\0\0\0\0\0\0",
    ] {
        let error = Frame::take(&mut Bytes::from_static(bytes), MAX_FRAME_BYTES).unwrap_err();
        assert_eq!(error.code, ReplyCode::FrameError);
    }
}

#[test]
fn long_reply_text_is_cut_between_characters() {
    let error = ReplyCode::NotFound.because("ü".repeat(200));
    let mut payload = Vec::new();
    Method::ChannelClose(Close::of(&error, None)).encode(&mut payload);
    assert_matches!(Method::decode(&payload), Ok(Method::ChannelClose(close)) if close.text.len() == 254);
}

#[test]
fn fuzz_target_survives_damaged_frames() {
    let bytes = [DECLARE, PUBLISH, HEADER, BODY].concat();
    assert_eq!(fuzz::target(&bytes), 2);
    assert_eq!(fuzz::target(&bytes.repeat(100)), 200);
    for at in 0..bytes.len() {
        fuzz::target(&bytes[..at]);
        fuzz::target(&bytes[at..]);
        for byte in *b"\0\x01\xffAFS" {
            fuzz::target(&[&bytes[..at], &[byte], &bytes[at + 1..]].concat());
        }
    }
}

#[test]
fn many_tiny_tables_take_no_more_memory_than_their_frame() {
    let empty = Table::default();
    let declare = QueueDeclare {
        arguments: std::iter::repeat_n(("", Value::Table(empty.view())), 20_000).collect(),
        ..QueueDeclare::default()
    };
    let mut payload = Vec::new();
    Method::QueueDeclare(declare).encode(&mut payload);
    let memory = allocation_counter::measure(|| assert!(Method::decode(&payload).is_ok()));
    assert!(memory.bytes_max <= payload.len() as u64, "{memory:?}");
}
