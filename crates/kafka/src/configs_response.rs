//! Encodes a DescribeConfigs response one resource at a time. The configs of all topics take
//! several times more memory as a message than as bytes.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::protocol::Encodable;

use crate::fetch_response::put_varint;
use crate::request::{ProtocolError, RequestInfo, error_text};

/// Returns the response frame, including its length prefix.
pub fn encode(
    info: &RequestInfo,
    results: &mut dyn ExactSizeIterator<Item = DescribeConfigsResult>,
) -> Result<Bytes, ProtocolError> {
    let (version, is_compact) = (info.version, info.api.shape.is_compact(info.version));
    let (mut frame, throttle_time_ms) = (BytesMut::zeroed(4), 0);
    let no_tags: &[u8] = if is_compact { &[0] } else { &[] };
    frame.put_i32(info.correlation_id);
    frame.put_slice(no_tags);
    frame.put_i32(throttle_time_ms);
    if is_compact {
        put_varint(&mut frame, results.len() + 1);
    } else {
        frame.put_i32(results.len() as i32);
    }
    for result in results {
        result
            .encode(&mut frame, version)
            .map_err(|error| ProtocolError::Unencodable {
                key: info.api.key as i16,
                version,
                why: error_text(error),
            })?;
    }
    frame.put_slice(no_tags);
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame.freeze())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse};

    use super::*;
    use crate::apis::Api;

    #[test]
    fn frame_equals_that_of_the_generated_encoder() {
        let api = Api::serving(ApiKey::DescribeConfigs as i16, 1).unwrap();
        for version in api.served_from..=api.until {
            let info = RequestInfo {
                api,
                version,
                correlation_id: 7,
            };
            let results = vec![DescribeConfigsResult::default().with_error_code(3); 200];
            let whole = DescribeConfigsResponse::default().with_results(results.clone());
            assert_eq!(
                encode(&info, &mut results.into_iter()).unwrap(),
                info.encode_response::<DescribeConfigsRequest>(&whole).unwrap()
            );
        }
    }
}
