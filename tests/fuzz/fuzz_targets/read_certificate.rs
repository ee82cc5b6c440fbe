//! Any bytes as a certificate: who is at the other end of a connection stands in its names, and
//! these are read before it is known who signed them.

#![no_main]

mod first;

use plimsoll::id::{ClusterId, NodeId};
use plimsoll::key::Key;
use plimsoll::net::{Authority, Caller, Certificate};
use plimsoll::role::{Client, Scope};

/// That of an authority, of a node, and of a client that may touch little.
fn certificates() -> Vec<Vec<u8>> {
    let authority = Authority::new(ClusterId::new(7), None).expect("it is made");
    let scope = Scope {
        keys: vec![Key::from("a/")],
        thunks: vec!["bank.".to_owned()],
    };
    let name = "ann".parse().expect("it is a name");
    let node = authority.node(NodeId::new(3), None).expect("it is made");
    let client = authority
        .issue(&Caller::Reader(Client { name, scope }), None)
        .expect("it is made");
    let texts = [authority.certificate(), &node.certificate, &client.certificate];
    texts
        .map(|text| pem::parse(text).expect("it was just made").into_contents())
        .to_vec()
}

libfuzzer_sys::fuzz_target!(init: first::put("read_certificate", certificates()), |bytes: &[u8]| {
    let text = pem::encode(&pem::Pem::new("CERTIFICATE", bytes));
    match Certificate::from_pem(&text) {
        Ok(certificate) => assert!(!format!("{certificate:?}").is_empty()),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});
