package state

import (
	"slices"
	"sort"
	"time"

	"github.com/ramhq/ram/pg"
)

// Lag returns how much of the primary's WAL a server has not received. It prefers the primary's own view of its
// standbys, because the reports of two nodes are from different moments.
func Lag(node string, s, primary pg.Server) pg.Bytes {
	for _, sender := range primary.Senders {
		if sender.Application == pg.ApplicationName(node) && sender.FlushLSN != 0 {
			return sender.FlushLSN.Behind(primary.LSN)
		}
	}
	return s.LSN.Behind(primary.LSN)
}

// ReplayLag returns how much of the primary's WAL a standby has not replayed. Like Lag, it prefers the primary's view.
// It returns Lag if no replay position is known.
func ReplayLag(node string, s, primary pg.Server) pg.Bytes {
	for _, sender := range primary.Senders {
		if sender.Application == pg.ApplicationName(node) && sender.ReplayLSN != 0 {
			return sender.ReplayLSN.Behind(primary.LSN)
		}
	}
	if s.ReplayLSN == 0 {
		return Lag(node, s, primary)
	}
	return s.ReplayLSN.Behind(primary.LSN)
}

// ReceivedLSN returns how far a standby was last known to have received WAL, or zero. Unlike Lag, it also has a result
// for a node that has not reported to this leader, which is the position of its slot on the primary.
func ReceivedLSN(node string, v NodeView, primary pg.Server) pg.LSN {
	received := v.Report.Server.LSN
	for _, sender := range primary.Senders {
		if sender.Application == pg.ApplicationName(node) {
			received = max(received, sender.FlushLSN)
		}
	}
	// The slot of a node outlasts its data directory.
	hasNoData := v.Reported && v.Report.Data.State != pg.DirCluster
	if received != 0 || hasNoData {
		return received
	}
	if i := slices.IndexFunc(primary.Slots, func(s pg.Slot) bool { return s.Name == pg.SlotName(node) }); i >= 0 {
		return primary.Slots[i].RestartLSN
	}
	return 0
}

// walHistory records when the primary first reported each WAL position, in ascending order.
type walHistory []walSample

type walSample struct {
	end pg.LSN
	at  time.Time
}

// maxWALSamples bounds a walHistory. Older samples are thinned out, so an age loses precision as it grows.
const maxWALSamples = 4096

// add records a position. Higher ones are from an abandoned history, and are discarded.
func (h *walHistory) add(end pg.LSN, at time.Time) {
	samples := (*h)[:h.firstAfter(end)]
	if len(samples) == 0 || samples[len(samples)-1].end < end {
		samples = append(samples, walSample{end, at})
	}
	if len(samples) > maxWALSamples {
		const merged = maxWALSamples / 4
		for i := range merged { // a pair keeps its earlier time, so that no age is understated
			samples[i] = walSample{samples[2*i+1].end, samples[2*i].at}
		}
		samples = slices.Delete(samples, merged, 2*merged)
	}
	*h = samples
}

func (h walHistory) firstAfter(lsn pg.LSN) int {
	return sort.Search(len(h), func(i int) bool { return h[i].end > lsn })
}

// ageAfter returns the age, at the given time, of the oldest WAL that follows lsn; zero if there is none.
func (h walHistory) ageAfter(lsn pg.LSN, at time.Time) time.Duration {
	if i := h.firstAfter(lsn); i < len(h) {
		return max(0, at.Sub(h[i].at))
	}
	return 0
}
