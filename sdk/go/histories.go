package tigerchat

import (
	"cmp"
	"sync"
)

// histories has the cluster ids under which the application has seen sequence numbers. A recovery can give such a number
// to another message. No other lock is taken while its lock is held.
type histories struct {
	mu         sync.Mutex
	firstLogin string
	lastLogin  string
	// shown has the id of each room whose stored copy was shown before the first login.
	shown map[string]string
}

func (h *histories) noteLogin(cluster string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.firstLogin = cmp.Or(h.firstLogin, cluster)
	h.lastLogin = cluster
	h.shown = nil
}

func (h *histories) noteShown(room, cluster string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.firstLogin != "" {
		return
	}

	if h.shown == nil {
		h.shown = map[string]string{}
	}
	h.shown[room] = cluster
}

// of returns the id for a room's numbers, or an empty string if it is unknown.
func (h *histories) of(room string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return cmp.Or(h.lastLogin, h.shown[room])
}

// bind adds the id to a new entry.
func (h *histories) bind(message *Message) {
	if message.lacksCluster() {
		message.Cluster = h.of(message.Room)
	}
}

// bindLate gives an entry that was queued without an id the earliest one that the client knows.
func (h *histories) bindLate(message *Message) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if message.lacksCluster() {
		message.Cluster = h.firstLogin
	}
}

func (m Message) lacksCluster() bool {
	return m.Cluster == "" && cmp.Or(m.Target, m.Parent, m.Read) != 0
}
