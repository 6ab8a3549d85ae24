//! The rules for the members of handshakes and of the methods about devices.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use data_encoding::BASE64;

use super::people::{user, user_list};
use super::{Valid, consistency, key, known_user};
use crate::edge::api::{Arguments, EncryptionRequest, Refusal, Request};
use crate::wire::hex;
use crate::wire::people::devices::{
    CERTIFICATE_MAX, DeviceId, LABEL_MAX, PACKAGE_MAX, UPLOAD_MAX, push_field,
};

const HANDSHAKE_MAX: usize = 12_000;

#[inline(never)]
fn decode(text: &str, most: usize) -> Option<Vec<u8>> {
    BASE64.decode(text.as_bytes()).ok().filter(|bytes| (1..=most).contains(&bytes.len()))
}

fn device(members: &dyn Arguments<'_>) -> Result<DeviceId, Refusal> {
    let mut id = DeviceId::default();
    hex::decode_into(&members.required_text("device")?, &mut id)
        .map(|()| id)
        .ok_or(Refusal::of_member("device", "must be 32 hexadecimal digits"))
}

pub(super) fn data<'a>(members: &dyn Arguments<'a>) -> Result<Cow<'a, str>, Refusal> {
    let data = members.required_text("data")?;
    decode(&data, HANDSHAKE_MAX).ok_or(Refusal::of_member("data", "must be 1 to 12,000 bytes in base64"))?;
    Ok(data)
}

pub(crate) fn handshake<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let data = data(members)?;
    let is_fence = members.flag("fence")? == Some(true);
    members.required_number("basis")?;
    Ok(Request::Encryption(EncryptionRequest::Handshake { key: key(members)?, data, is_fence }))
}

pub(crate) fn device_set<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (device, version, mut fields) =
        (device(members)?, u32::try_from(members.required_number("version")?), Vec::new());
    let Ok(version @ 1..) = version else {
        return Err(Refusal::of_member("version", "must be from 1 to 4,294,967,295"));
    };
    if version == 1 {
        members.required_text("certificate")?;
    }
    for (member, most, cause) in [
        ("certificate", CERTIFICATE_MAX, "must be 1 to 200 bytes in base64"),
        ("last_resort", PACKAGE_MAX, "must be 1 to 900 bytes in base64"),
    ] {
        let bytes = members.text(member)?.map_or(Some(Vec::new()), |text| decode(&text, most));
        push_field(&mut fields, &bytes.ok_or(Refusal::of_member(member, cause))?);
    }
    if let Some(packages) = members.names("key_packages") {
        let wrong =
            Refusal::of_member("key_packages", "must list at most 8 packages, each 1 to 900 bytes in base64");
        for package in packages.filter(|it| it.len() <= UPLOAD_MAX).ok_or(wrong)? {
            push_field(&mut fields, &decode(&package, PACKAGE_MAX).ok_or(wrong)?);
        }
    }
    let label = members.text("label")?.map_or(Some(Vec::new()), |text| decode(&text, LABEL_MAX));
    Ok(Request::Encryption(EncryptionRequest::SetDevice {
        device,
        version,
        replaces: members.flag("replace")? == Some(true),
        fields,
        label: label.ok_or(Refusal::of_member("label", "must be 1 to 200 bytes in base64"))?,
    }))
}

pub(crate) fn device_remove<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let user = members.text("user")?.map(known_user).transpose()?;
    let is_permanent = members.flag("permanent")? == Some(true);
    Ok(Request::Encryption(EncryptionRequest::RemoveDevice { user, device: device(members)?, is_permanent }))
}

pub(crate) fn devices<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Encryption(EncryptionRequest::Devices(user_list(members)?, consistency(members)?)))
}

pub(crate) fn key_package_claim<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::Encryption(EncryptionRequest::Claim { user: user(members)?, device: device(members)? }))
}
