//! The examples of signatures in AWS's documentation.

use bytes::Bytes;

use super::{Identity, Verifier};
use crate::chunks::Chunks;
use crate::dates::{parse_http, parse_iso};
use crate::error::{Code, Result};
use crate::host::AccessKey;
use crate::request::Request;

const ID: &str = "AKIAIOSFODNN7EXAMPLE";
const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
const TIME: &str = "20130524T000000Z";
const HOST: (&str, &str) = ("host", "examplebucket.s3.amazonaws.com");
const EMPTY: (&str, &str) =
    ("x-amz-content-sha256", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");

fn identify(line: &str, headers: &[(&str, &str)], unix_ms: i64) -> Result<Identity> {
    let (method, uri) = line.split_once(' ').unwrap();
    let request = headers
        .iter()
        .fold(http::Request::builder().method(method).uri(uri), |it, (name, value)| {
            it.header(*name, *value)
        });
    let mut request =
        Request::parse(request.body(()).unwrap().into_parts().0, &["s3.amazonaws.com".into()])?;
    let key = AccessKey {
        secret: SECRET.into(),
        user: "example".into(),
        grants: Vec::new(),
        policy: None,
    };
    Verifier {
        keys: &|id| {
            (id == ID)
                .then(|| key.clone())
                .ok_or_else(|| crate::error::error!(InvalidAccessKeyId, ""))
        },
        signing_keys: &Default::default(),
        unix_ms,
    }
    .identify(&mut request)
}

fn signed(line: &str, headers: &[(&str, &str)], signature: &str) -> Result<Identity> {
    let mut headers = [headers, &[("x-amz-date", TIME)]].concat();
    headers.sort_unstable();
    let names = Vec::from_iter(headers.iter().map(|it| it.0)).join(";");
    let value = format!(
        "AWS4-HMAC-SHA256 Credential={ID}/20130524/us-east-1/s3/aws4_request,SignedHeaders={names},Signature={signature}"
    );
    identify(line, &[&headers[..], &[("authorization", &value)]].concat(), parse_iso(TIME).unwrap())
}

fn code(result: Result<impl Sized>) -> Option<Code> {
    result.err().map(|error| error.code)
}

#[test]
fn signatures_in_headers() {
    let put = [
        HOST,
        ("date", "Fri, 24 May 2013 00:00:00 GMT"),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        (
            "x-amz-content-sha256",
            "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072",
        ),
    ];
    for (line, headers, signature) in [
        (
            "GET /test.txt",
            &[HOST, EMPTY, ("range", "bytes=0-9")][..],
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
        ),
        (
            "PUT /test$file.text",
            &put,
            "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
        ),
        (
            "GET /?lifecycle",
            &[HOST, EMPTY],
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
        ),
        (
            "GET /?max-keys=2&prefix=J",
            &[HOST, EMPTY],
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
        ),
    ] {
        assert_eq!(code(signed(line, headers, signature)), None, "{line}");
        assert_eq!(
            code(signed(&format!("{line}x"), headers, signature)),
            Some(Code::SignatureDoesNotMatch)
        );
    }
}

#[test]
fn a_presigned_url_expires_and_takes_no_further_headers() {
    let line = format!(
        "GET /test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={ID}%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
         &X-Amz-Date={TIME}&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
         &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
    );
    let after = |seconds: i64| parse_iso(TIME).unwrap() + 1_000 * seconds;
    assert_eq!(code(identify(&line, &[HOST], after(86_399))), None);
    assert_eq!(code(identify(&line, &[HOST], after(86_400))), Some(Code::AccessDenied));
    assert_eq!(
        code(identify(&line, &[HOST, ("x-amz-copy-source", "a/b")], after(0))),
        Some(Code::AccessDenied)
    );
}

#[test]
fn version_2() {
    let date = "Tue, 27 Mar 2007 19:36:42 +0000";
    let value = format!("AWS {ID}:bWq2s1WEIj+Ydj0vQ697zp+IXMU=");
    let headers =
        [("host", "johnsmith.s3.amazonaws.com"), ("date", date), ("authorization", &value)];
    let at = |late_ms| {
        code(identify("GET /photos/puppy.jpg", &headers, parse_http(date).unwrap() + late_ms))
    };
    assert_eq!([at(0), at(1_000_000)], [None, Some(Code::RequestTimeTooSkewed)]);
}

/// Decodes 65 KiB in three signed chunks, and returns the trailer's checksum.
fn upload(
    more: &[(&str, &str)],
    signatures: [&str; 4],
    data: &str,
    trailer: &str,
) -> Result<Option<String>> {
    let common = [
        ("host", "s3.amazonaws.com"),
        ("content-encoding", "aws-chunked"),
        ("x-amz-decoded-content-length", "66560"),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
    ];
    let identity =
        signed("PUT /examplebucket/chunkObject.txt", &[&common, more].concat(), signatures[0])?;
    let chunk = |(length, signature)| {
        format!("{length:x};chunk-signature={signature}\r\n{}", data.repeat(length))
    };
    let chunks = Vec::from_iter([65_536, 1_024, 0].into_iter().zip(&signatures[1..]).map(chunk));
    let mut body = Bytes::from(format!("{}{trailer}\r\n", chunks.join("\r\n")));
    let mut chunks = Chunks::new(identity.signer);
    while !body.is_empty() {
        chunks.decode(&mut body)?;
    }
    chunks.finish(trailer.split_once(':').map(|(name, _)| name))
}

#[test]
fn signed_chunks() {
    let headers = [
        ("content-length", "66824"),
        ("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"),
    ];
    let signatures = [
        "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9",
        "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
        "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
        "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
    ];
    assert_eq!(
        ["a", "b"].map(|data| code(upload(&headers, signatures, data, ""))),
        [None, Some(Code::SignatureDoesNotMatch)]
    );
}

#[test]
fn signed_chunks_with_a_trailer() {
    let headers = [
        ("x-amz-trailer", "x-amz-checksum-crc32c"),
        ("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"),
    ];
    let signatures = [
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
        "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
        "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
        "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
    ];
    let trailer = "x-amz-checksum-crc32c:sOO8/Q==\r\n\
                   x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n";
    assert_eq!(upload(&headers, signatures, "a", trailer), Ok(Some("sOO8/Q==".into())));
    assert_eq!(
        code(upload(&headers, signatures, "a", &trailer.replace("sOO8", "tOO8"))),
        Some(Code::SignatureDoesNotMatch)
    );
}
