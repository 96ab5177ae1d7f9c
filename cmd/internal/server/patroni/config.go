package patroni

import (
	"math"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

// Config is the response to GET /config: the public parts of the spec, in Patroni's terms. Clients compare it with an
// earlier response to detect changes.
type Config struct {
	// Revision is the revision of the spec. Patroni has no such field. It changes with every attribute, including those
	// that are not shown.
	Revision uint64 `json:"revision"`
	// TTL is how long a partitioned primary may keep running, in seconds.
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

// publicParameters are the settings that unauthenticated clients may read. Patroni also sets them itself. Other
// settings can contain commands, addresses and passwords.
var publicParameters = append([]string{
	"hot_standby", "max_replication_slots", "track_commit_timestamp", "wal_level", "wal_log_hints",
}, pgconf.HotStandbyMinimums...)

// Config returns the current spec in Patroni's terms, or false if none has been applied.
func (f Facts) Config() (Config, bool) {
	c := f.record().Spec
	if c == nil {
		return Config{}, false
	}
	config := Config{
		Revision: f.record().Revision, TTL: int(math.Ceil(c.Failover.Lease.Std().Seconds())),
		MaximumLagOnFailover: int64(c.Replication.MaxLag),
		SynchronousMode:      false, Pause: f.record().Pause != nil,
		PostgreSQL: PostgresConfig{UseSlots: true, UsePgRewind: true, Parameters: map[string]string{}},
	}
	if c.Replication.Mode == spec.ModeQuorum {
		config.SynchronousMode, config.SynchronousNodeCount = "quorum", c.Replication.SyncStandbys
	}
	settings := pgconf.SettingsFor(c, spec.Node{Name: f.Node}, f.record().Libraries...)
	for _, name := range publicParameters {
		if value, set := settings[name]; set {
			config.PostgreSQL.Parameters[name] = value
		}
	}
	return config, true
}
