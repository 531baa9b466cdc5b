//! Fuzzes Kerberos name rules. The first line of the input is a principal, and the rest are the rules.

use authentication::kerberos::NameRules;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"alice@A\nDEFAULT".into(),
        b"shop/host@B\nRULE:[2:$1-$2@$0](.*@B)s/(.)@.*/$1/g/L,RULE:[1:$1]/U,DEFAULT".into(),
    ]
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let text = String::from_utf8_lossy(input);
    let (principal, rules) = text.split_once('\n')?;
    let user = NameRules::parse(rules).ok()?.apply(principal, "A")?;
    assert!(!user.is_empty() && !user.contains(['@', '/']));
    Some(())
}
