package devtest

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tigerchat"
)

func TestDevices(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, admin := team(ctx, t, room)
		id := strings.Repeat("ab", 16)
		must(ada.SetDevice(ctx, id, tigerchat.DeviceUpdate{Version: 1, Certificate: []byte("cert"), KeyPackages: [][]byte{[]byte("one")}}))
		// A read is certain to include only what precedes the reader's own last write.
		must(bob.SetDevice(ctx, strings.Repeat("cd", 16), tigerchat.DeviceUpdate{Version: 1, Certificate: []byte("other")}))
		listed := must(bob.Devices(ctx, name(ada))).Users[0].Devices[0]
		equal(t, listed.Device, string(listed.Certificate), listed.KeyPackages)(id, "cert", 1)
		equal(t, string(must(bob.ClaimKeyPackage(ctx, name(ada), id)).KeyPackage))("one")
		must(admin.RemoveDevice(ctx, name(ada), id))
		_, err := bob.ClaimKeyPackage(ctx, name(ada), id)
		equal(t, errors.Is(err, tigerchat.ErrDeviceUnknown))(true)
	})
}

func TestHandshakes(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, _ := team(ctx, t, room)
		direct := must(ada.OpenEncryptedDirect(ctx, name(bob))).Name
		fence := must(ada.Handshake(ctx, direct, 1, []byte{1}, true))
		info := must(ada.RoomInfo(ctx, direct))
		equal(t, info.Encrypted, info.Basis)(true, fence.Seq)
		_, err := bob.Handshake(ctx, direct, 1, []byte{1}, true)
		equal(t, errors.Is(err, tigerchat.ErrBasisStale))(true)
	})
}
