package tigerchat

import "slices"

// Summary takes the place of other users' reactions and of changes of other members, with
// [SubscribeOptions.ReactionCounts].
type Summary struct {
	// Seq is the subscription's position.
	Seq uint64 `json:"seq,string"`
	// Counted is the entry up to which everything has been delivered or summarized.
	Counted        uint64          `json:"counted,string"`
	Messages       []MessageTotals `json:"messages"`
	MembersChanged bool            `json:"members_changed"`
	// Stale means that totals are missing for messages up to this one. Read those that you show again.
	Stale uint64 `json:"stale,string"`
}

// MessageTotals are the counts of a message's reactions after the entry AsOf. They replace older counts.
type MessageTotals struct {
	Seq       uint64          `json:"seq,string"`
	AsOf      uint64          `json:"as_of,string"`
	Reactions []ReactionTotal `json:"reactions"`
}

// ReactionTotal is the number of users who have reacted with an emoji.
type ReactionTotal struct {
	Emoji string `json:"emoji"`
	Count int    `json:"count"`
}

// counted returns the entry after which summaries are due.
func (p *Position) counted() uint64 { return p.Seq - min(p.Uncounted, p.Seq) }

// leaveOut moves past entries that a later summary covers.
func (p *Position) leaveOut(seq uint64) {
	if seq > p.Seq {
		p.Uncounted = seq - p.counted()
		p.Seq = seq
		p.Chain = ""
	}
}

func (c *conn) onSummary(st *stream, summary Summary) {
	st.seq = max(st.seq, summary.Seq)
	st.summarized = st.seq
	for s := range c.readers(st) {
		s.onSummary(summary)
	}
}

func (s *Subscription) onSummary(summary Summary) {
	s.cursor.leaveOut(summary.Seq)
	s.cursor.Uncounted = min(s.cursor.Uncounted, s.cursor.Seq-summary.Counted)
	summary.Seq = s.cursor.Seq
	summary.Counted = s.cursor.counted()

	// The application may change what it receives.
	summary.Messages = slices.Clone(summary.Messages)
	for at, totals := range summary.Messages {
		summary.Messages[at].Reactions = slices.Clone(totals.Reactions)
	}
	s.enqueue(summary)
}

// checkTotals reports all totals as stale if the stream will not bring a summary that is due.
func (s *Subscription) checkTotals() {
	isCovered := s.stream.hasSummaries && s.stream.summarized <= s.cursor.counted()
	if seq := s.cursor.Seq; s.cursor.Uncounted > 0 && !isCovered {
		s.onSummary(Summary{Seq: seq, Counted: seq, MembersChanged: true, Stale: seq})
	}
}
