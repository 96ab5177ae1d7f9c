package patroni

import (
	"math"

	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/spec"
)

// Config is the answer to GET /config: what the spec says in Patroni's words, without anything that strangers should not
// know. Programs compare it with what they read before.
type Config struct {
	// Revision is the number of the spec, which Patroni has not. It changes with every attribute, also with those that are
	// not shown.
	Revision uint64 `json:"revision"`
	// TTL is how many seconds a primary that is cut off may go on.
	TTL                  int            `json:"ttl"`
	MaximumLagOnFailover int64          `json:"maximum_lag_on_failover"`
	SynchronousMode      any            `json:"synchronous_mode"`
	SynchronousNodeCount int            `json:"synchronous_node_count,omitempty"`
	Pause                bool           `json:"pause,omitempty"`
	PostgreSQL           PostgresConfig `json:"postgresql"`
}

// PostgresConfig is the part of Config about PostgreSQL.
type PostgresConfig struct {
	UseSlots    bool              `json:"use_slots"`
	UsePgRewind bool              `json:"use_pg_rewind"`
	Parameters  map[string]string `json:"parameters"`
}

// publicParameters are the settings that anybody may know. Patroni also sets them by itself. Others can have commands,
// addresses and passwords in them.
var publicParameters = append([]string{"hot_standby", "max_replication_slots", "track_commit_timestamp", "wal_level", "wal_log_hints"}, pgconf.HotStandbyMinimums...)

// Config returns what the spec says; false before the first one.
func (f Facts) Config() (Config, bool) {
	c := f.record().Spec
	if c == nil {
		return Config{}, false
	}
	config := Config{
		Revision: f.record().Revision, TTL: int(math.Ceil(c.Failover.Lease.Std().Seconds())), MaximumLagOnFailover: int64(c.Replication.MaxLag),
		SynchronousMode: false, Pause: f.record().Pause != nil,
		PostgreSQL: PostgresConfig{UseSlots: true, UsePgRewind: true, Parameters: map[string]string{}},
	}
	if c.Replication.Mode == spec.ModeQuorum {
		config.SynchronousMode, config.SynchronousNodeCount = "quorum", c.Replication.SyncStandbys
	}
	settings := pgconf.SettingsFor(c, spec.Node{Name: f.Node})
	for _, name := range publicParameters {
		if value, set := settings[name]; set {
			config.PostgreSQL.Parameters[name] = value
		}
	}
	return config, true
}
