package state

import (
	"fmt"

	"github.com/ramhq/ram/pg"
)

// minPrewarmSize is the size of all databases below which a cold server reads them within a few seconds. Their catalogs
// are a third of it.
const minPrewarmSize = 64 << 20

// WorthPrewarming reports whether the databases of a server are large enough for a cold cache to matter. The size is
// unknown if there are too many files to measure it quickly.
func WorthPrewarming(s pg.Server) bool { return s.Size == 0 || s.Size >= minPrewarmSize }

// CacheReport describes how much of the primary's hot data a standby has in memory. No failover depends on it.
type CacheReport struct {
	// Hot is the size of the primary's hot blocks; zero if it is not known. Cached is the part in the standby's page cache.
	Hot    pg.Bytes `json:"hot"`
	Cached pg.Bytes `json:"cached"`
	// Problem is why the latest attempt to load the blocks was incomplete; empty if it was complete.
	Problem string `json:"problem,omitempty"`
	// FinishedFor is the ID of the switchover for which the standby has loaded all that it can; zero for none.
	FinishedFor uint64 `json:"finished_for,omitempty"`
}

// Finished returns FinishedFor, or zero if c is nil.
func (c *CacheReport) Finished() uint64 {
	if c == nil {
		return 0
	}
	return c.FinishedFor
}

// String returns a description such as "cache 97% warm".
func (c CacheReport) String() string {
	text := "cache not prewarmed"
	if c.Hot > 0 {
		text = fmt.Sprintf("cache %d%% warm", int64(100*c.Cached/c.Hot))
	}
	if c.Problem != "" {
		text += " (" + c.Problem + ")"
	}
	return text
}
