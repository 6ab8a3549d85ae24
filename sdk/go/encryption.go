package tigerchat

// The server's side of FeatureEncryption. This package does not encrypt: it passes ciphertext through.

import "context"

// Device is a device as the server lists it.
type Device struct {
	Device      string   `json:"device"`
	Certificate []byte   `json:"certificate"`
	Added       UnixNano `json:"time,string"`
	Version     uint32   `json:"version"`
	// KeyPackages counts its one-time packages, and LastResort says whether it has one of last resort.
	KeyPackages int  `json:"key_packages"`
	LastResort  bool `json:"last_resort"`
	// Used is the time of its last update, or zero if that precedes shard release 4. It is Idle 90 days later.
	Used  UnixNano `json:"used,string,omitzero"`
	Idle  bool     `json:"idle,omitzero"`
	Label []byte   `json:"label,omitempty"`
}

// UserDevices are the devices of one user.
type UserDevices struct {
	User    string   `json:"user"`
	Devices []Device `json:"devices"`
	// HadDevices says that the user has no device, because the last was removed.
	HadDevices bool `json:"had_devices,omitzero"`
}

// DevicePage is the result of [API.Devices]. With More, the last users did not fit.
type DevicePage struct {
	Commit
	Users []UserDevices `json:"users"`
	More  bool          `json:"more"`
}

// DeviceUpdate is a change to one of the caller's devices. What is empty stays.
type DeviceUpdate struct {
	// Version 1 adds a device, and needs a Certificate. A version that is not above the stored one changes nothing.
	Version     uint32   `json:"version"`
	Certificate []byte   `json:"certificate,omitempty"`
	LastResort  []byte   `json:"last_resort,omitempty"`
	KeyPackages [][]byte `json:"key_packages,omitempty"`
	// Replace drops the earlier one-time packages.
	Replace bool `json:"replace,omitzero"`
	// Label has up to 200 bytes, which all users of the tenant can read.
	Label []byte `json:"label,omitempty"`
}

// ClaimedPackage is the result of [API.ClaimKeyPackage]. KeyPackage is nil if the device has none.
type ClaimedPackage struct {
	Commit
	KeyPackage []byte `json:"key_package"`
	LastResort bool   `json:"last_resort"`
}

// OpenEncryptedDirect is like [API.OpenDirect] for the end-to-end encrypted room of these users, which has its own id.
func (a API) OpenEncryptedDirect(ctx context.Context, users ...string) (Room, error) {
	return invoke[Room](ctx, a, "direct_open", object{"users": users, "encrypted": true})
}

// Handshake adds a handshake to an encrypted room whose latest fence is basis.
func (a API) Handshake(ctx context.Context, room string, basis uint64, data []byte, fence bool) (Receipt, error) {
	return invoke[Receipt](ctx, a, "handshake", object{"room": room, "basis": basis, "data": data, "fence": fence})
}

// SetDevice adds one of the caller's devices, or uploads key packages for it.
func (a API) SetDevice(ctx context.Context, device string, update DeviceUpdate) (Commit, error) {
	return invoke[Commit](ctx, a, "device_set", object{"device": device}, update)
}

// RemoveDevice removes a device. Another user's needs a server token.
func (a API) RemoveDevice(ctx context.Context, user, device string) (Commit, error) {
	return invoke[Commit](ctx, a, "device_remove", object{"user": user, "device": device})
}

// RemoveDevicePermanently also refuses the id from now on, even if no device has it.
func (a API) RemoveDevicePermanently(ctx context.Context, user, device string) (Commit, error) {
	return invoke[Commit](ctx, a, "device_remove", object{"user": user, "device": device, "permanent": true})
}

// Devices lists the devices of 1 to 100 users, in order.
func (a API) Devices(ctx context.Context, users ...string) (DevicePage, error) {
	return invoke[DevicePage](ctx, a, "devices", object{"users": users})
}

// ClaimKeyPackage takes one of a device's key packages.
func (a API) ClaimKeyPackage(ctx context.Context, user, device string) (ClaimedPackage, error) {
	return invoke[ClaimedPackage](ctx, a, "key_package_claim", object{"user": user, "device": device})
}
