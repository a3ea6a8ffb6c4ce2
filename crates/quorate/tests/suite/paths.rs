//! A path need not be UTF-8.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::binary;

#[test]
fn a_result_can_name_a_folder_in_latin_1() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path().join(OsStr::from_bytes(b"caf\xe9"));
    let output = binary().args(["certs", "--json", "--dir"]).arg(folder).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8(output.stdout).unwrap().contains("caf\u{fffd}/ca.pem"));
}
