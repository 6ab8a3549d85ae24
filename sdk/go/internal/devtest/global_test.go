package devtest

import (
	"context"
	"testing"

	"tigerchat"
)

func relayAt(edge string) *tigerchat.Admin {
	return must(tigerchat.NewAdmin(tigerchat.AdminConfig{Edges: []string{edge}, Token: tigerchat.StaticToken("demo-relay:relay")}))
}

func TestABackendCarriesAGlobalRoom(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		peer, _, stop := startDev("us", "eu")
		defer stop()
		eu, us := relayAt(edge), relayAt(peer)
		status := must(eu.ClusterStatus(ctx))
		must(eu.CreateRoom(ctx, room, tigerchat.NewRoom{Regions: append(*status.Peers, status.Region)}))
		must(eu.Publish(ctx, room, "Hello"))
		for page, err := range eu.Changes(ctx, tigerchat.ChangesQuery{Global: true, Prefix: room}) {
			equal(t, must(page, err).Items[0].Head)(2)
			break
		}
		start := must(us.Import(ctx, room, must(eu.Export(ctx, room, "us", "")).Batch))
		batch := must(eu.Export(ctx, room, "us", start.Position))
		imported := must(us.Import(ctx, room, batch.Batch))
		equal(t, batch.Lag, imported.Imported, imported.Position)(2, 2, batch.Position)
		must(eu.Confirm(ctx, room, "us", imported.Position))
		equal(t, must(eu.RoomInfo(ctx, room)).Peers)([]tigerchat.Peer{{Region: "us"}})

		must(us.UpdateRoom(ctx, room, tigerchat.RoomSettings{Detach: "eu", Home: "us"}))
		info := must(us.RoomInfo(ctx, room))
		equal(t, info.Region, info.Home, info.Peers[0].Detached)("us", "us", true)
	})
}
