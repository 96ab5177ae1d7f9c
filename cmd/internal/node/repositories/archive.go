package repositories

import (
	"strings"
	"time"

	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/spec"
)

// Destinations returns the further destinations of a spec's WAL. c may be nil.
func Destinations(c *spec.Cluster) (all []wal.Destination) {
	for _, d := range c.Destinations() {
		all = append(all, wal.Destination(d))
	}
	return all
}

// ListInterval returns the time between two listings of an archive in which nothing is known to have changed. Object
// stores charge for listings.
func ListInterval(r spec.Repository) time.Duration {
	if strings.HasPrefix(r.URL, "file:") {
		return 30 * time.Second
	}
	return 10 * time.Minute
}
