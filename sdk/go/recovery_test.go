package tigerchat

import (
	"fmt"
	"testing"
)

func TestRecoveryLowersOnlyItsShardsFloorAlsoPastAnOutdatedEdge(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	done := background(func() (any, error) { return nil, client.Ping(e.ctx) })
	e.reply(e.expect("ping"), `{"ops":[{"shard":1,"op":"9"},{"shard":2,"op":"70"}]}`)
	must(done())
	for _, details := range []string{`"cluster":"c2","forks":[{"shard":1,"op":"3"}]`, `"cluster":"c1"`} {
		e.send(fmt.Sprintf(`{"id":%d,"error":{"code":14008,%s}}`, e.accept().id, details))
		_, _, err := e.socket.Read(e.ctx)
		equal(t, err != nil, true)
	}
	equal(t, e.accept().members, object{"token": "token", "cluster": "c2", "floors": object{"1": 3.0, "2": 70.0}})
}

func TestTheEdgeChecksAPositionFromBeforeARecovery(t *testing.T) {
	e := newFakeEdge(t)
	client := e.start(Config{})
	e.reply(e.accept(), `{"user":"ada","cluster":"c2","recoveries":1,"ping_ms":600000,"server_time":"1",
		"limits":{"frame":65536,"inflight":8,"questions":2}}`)
	e.reply(e.expect("whoami"), `{"user":"ada"}`)
	options := &SubscribeOptions{Since: &Position{Cluster: "c1", Epoch: 1, Seq: 5, Chain: "aa"}}
	subscribed := background(func() (*Subscription, error) { return client.Subscribe(e.ctx, "r", options) })
	request := e.expect("subscribe")
	equal(t, request.members["since"], object{"cluster": "c1", "epoch": "1", "seq": "5", "chain": "aa"})
	e.send(fmt.Sprintf(`{"id":%d,"error":{"code":14010,"seq":"4"}}`, request.id))
	request = e.expect("subscribe")
	equal(t, request.members["since"], object{"cluster": "c1", "epoch": "1", "seq": "3"})
	e.refuse(request, ErrPositionDiverged)
	request = e.expect("subscribe")
	equal(t, request.members["since"], nil)
	e.reply(request, `{"epoch":"1","next":"9"}`)
	s := must(subscribed())
	equal(t, must(s.Next(e.ctx)), Discontinuity{Reason: Retracted, First: 4})
	equal(t, must(s.Next(e.ctx)), Discontinuity{Reason: Restored})
}
