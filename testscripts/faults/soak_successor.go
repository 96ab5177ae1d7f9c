package faults

import (
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// createConstant creates a table that never changes, so that autovacuum has no reason to count its rows again. It
// is analyzed at once, because ram leaves a small table without statistics alone, and a fault may precede autovacuum.
const createConstant = "CREATE TABLE work.constant AS SELECT generate_series(1, 100) AS n; ANALYZE work.constant; "

// checkCounters checks that the primary has the counters on which autovacuum relies.
func (s *soak) checkCounters() error {
	return s.eventually("counters", func() error {
		if s.query("SELECT pg_stat_get_live_tuples('work.constant'::regclass)") == "0" {
			return fmt.Errorf("node %s counts no rows in work.constant", s.Primary())
		}
		return nil
	})
}

// hotBlocks is the size of work.hot, with which the databases are large enough for prewarming.
const hotBlocks = 9000

// readHotTable creates and reads the table work.hot, which checkCache drops.
func (s *soak) readHotTable(string, uint64) {
	if s.tryOnPrimary(cluster.CreateBlocks("work.hot", hotBlocks)) {
		s.tryOnPrimary(cluster.ReadBlocks("work.hot", hotBlocks))
	}
}

// checkCache checks that the synchronous standbys load work.hot into memory while the primary reads it.
func (s *soak) checkCache() error {
	path := s.query("SELECT coalesce(pg_relation_filepath(to_regclass('work.hot')), '')")
	if path == "" {
		return nil
	}
	defer s.query("DROP TABLE IF EXISTS work.hot")
	s.query("VACUUM FREEZE work.hot") // afterwards, replay does not load the table
	end := s.query("SELECT pg_current_wal_lsn()")
	evicted := map[string]bool{}
	return s.eventually("cache", func() error {
		s.query(cluster.ReadBlocks("work.hot", hotBlocks))
		return s.onDataNodes(func(node string) error {
			replayed := s.query(fmt.Sprintf(`SELECT coalesce(replay_lsn >= '%s', false) FROM pg_stat_replication
				WHERE application_name = '%s' AND sync_state <> 'async'`, end, pg.ApplicationName(node)))
			switch replayed {
			case "":
				return nil // the node is not a synchronous standby
			case "f":
				return fmt.Errorf("replay has not reached %s", end)
			}
			file := filepath.Join(s.DataDir(node), path)
			if !evicted[node] {
				testenv.Evict(s.T(), file)
				evicted[node] = true
			}
			if percent := testenv.CachedPercent(s.T(), file); percent < 90 {
				return fmt.Errorf("%d%% of work.hot is in memory", percent)
			}
			return nil
		})
	})
}
