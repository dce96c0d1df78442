use super::fuzz::with_request;
use super::*;
use crate::fuzz::mutate;

/// Requests that botocore 1.43.11 signed with the key `TIDE0000000000000007` and `SECRET`.
const SIGNED: &str = include_str!("botocore.txt");
pub(crate) const SECRET: [u8; 40] = [b'x'; 40];
/// The time of these signatures, 2026-01-31T23:59:59Z.
const SIGNED_MS: i64 = 1_769_903_999_000;

fn requests() -> Vec<&'static str> {
    SIGNED.trim_end_matches('\n').split("\n---\n").collect()
}

fn verify(request: &str) -> Result<(), SignatureError> {
    with_request(request, |head, body| Claim::of(head)?.verify(&SECRET, body))
}

/// Returns the verdict on the first request, with one replacement.
fn altered(from: &str, to: &str) -> Result<(), SignatureError> {
    assert!(requests()[0].contains(from), "{from}");
    verify(&requests()[0].replacen(from, to, 1))
}

/// Returns the first request, signed again at another time.
pub(crate) fn signed_at(ms: i64) -> String {
    let date = Timestamp::from_millisecond(ms)
        .unwrap()
        .strftime("%Y%m%dT%H%M%SZ")
        .to_string();
    let request = requests()[0]
        .replace("20260131T235959Z", &date)
        .replace("/20260131/", &format!("/{}/", &date[..8]));
    with_request(&request, |head, body| {
        let claim = Claim::of(head).unwrap();
        let (key, text) = claim.key_and_text(&SECRET, body);
        let signature = hex::encode(hmac::sign(&key, text.as_bytes()));
        request.replace(&hex::encode(claim.signature), &signature)
    })
}

#[test]
fn signatures_of_botocore_hold_only_with_their_secret() {
    assert_eq!(requests().len(), 3);
    for request in requests() {
        assert_eq!(verify(request), Ok(()), "{request}");
        let other = with_request(request, |head, body| Claim::of(head)?.verify(&[b'y'; 40], body));
        assert_eq!(other, Err(SignatureError::Mismatch));
    }
}

#[test]
fn change_of_any_signed_part_is_refused() {
    for (from, to) in [
        ("POST", "PUT"),
        ("POST /", "POST /000000000000/other"),
        ("localhost", "elsewhere"),
        ("GetQueueUrl", "DeleteQueue"),
        ("orders", "others"),
        ("T235959Z", "T235958Z"),
        ("/local/", "/other/"),
        ("user-agent:", "x-amz-target:"),
        (";x-amzn-query-mode", ""),
    ] {
        assert_eq!(altered(from, to), Err(SignatureError::Mismatch), "{to}");
    }
    assert_eq!(altered("Boto3", "a proxy"), Ok(()));
    assert_eq!(altered(", Signature", ",Signature"), Ok(()));
}

#[test]
fn signature_must_cover_host_date_and_action() {
    for name in ["host", DATE, TARGET] {
        assert_eq!(
            altered(&format!(";{name};"), ";"),
            Err(SignatureError::Unsigned(name))
        );
    }
    let form = requests()[1].replacen('\n', "\nx-amz-target:AmazonSQS.DeleteQueue\n", 1);
    assert_eq!(verify(&form), Err(SignatureError::Unsigned(TARGET)));
}

#[test]
fn malformed_signature_is_refused_with_its_fault() {
    for (from, to, words) in [
        ("authorization:", "x-other:", "requires signed requests"),
        ("POST /", "POST /?X-Amz-Signature=1", "presigned"),
        ("user-agent:", "x-amz-security-token:", "session tokens"),
        ("user-agent:", "authorization:", "only once"),
        ("user-agent:", "x-amz-date:", "only once"),
        ("AWS4-HMAC-SHA256", "Bearer", "must be `AWS4"),
        (", Signature", ", Signature=0, Signature", "must be `AWS4"),
        ("Signature=", "Signature=0", "64 hex digits"),
        ("/sqs/", "/s3/", "must be sqs"),
        ("/20260131/", "/20260130/", "the day"),
        ("/aws4_request", "", "KEY/DAY"),
        ("20260131T", "20260231T", "must be like"),
        ("T235959Z", "T2359Z", "must be like"),
        (";host;", ";host;host;", "each header once"),
        ("content-type:", "x-other:", "lacks"),
    ] {
        let error = altered(from, to).unwrap_err().to_string();
        assert!(error.contains(words), "{to}: {error}");
    }
}

#[test]
fn signature_holds_for_15_minutes_either_way() {
    let claim = with_request(requests()[0], |head, _| Claim::of(head)).unwrap();
    for sign in [1, -1] {
        assert_eq!(claim.check_time(SIGNED_MS + sign * 900_000), Ok(()));
        claim.check_time(SIGNED_MS + sign * 900_001).unwrap_err();
    }
    let late = claim.check_time(SIGNED_MS + 3_601_500).unwrap_err().to_string();
    assert!(
        late.contains("the cluster's time 2026-02-01T01:00:00Z;"),
        "{late}"
    );
}

#[test]
fn damaged_requests_never_panic() {
    let seeds: Vec<_> = requests().into_iter().map(Vec::from).collect();
    mutate::run(&seeds, 20_000, fuzz::target);
}
