package faults

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// publisherScript starts a publisher with the programs in $1 and the data directory $2. Its WAL sender gives up soon on
// a lost subscriber, so that the next primary can use the slot.
const publisherScript = asPostgres + ` "$1/initdb" --no-sync -A trust -D "$2" >/dev/null
	echo 'host all all 10.77.0.0/16 trust' >> "$2/pg_hba.conf"
	` + asPostgres + ` "$1/pg_ctl" -s -t 170 -D "$2" -l "$2.log" start -o "-k $2 -h '*' -c wal_level=logical \
		-c shared_buffers=8MB -c wal_sender_timeout=10s -c fsync=off"`

// startPublisher starts the publisher, and a client that writes to its table feed for the rest of the soak.
func (s *soak) startPublisher() {
	dir := s.clientFile("publisher")
	s.makeServerDir(dir)
	cmd := exec.Command("sh", "-ec", publisherScript, "sh", s.installed().BinDir, filepath.Join(dir, "data"))
	cmd.Dir, cmd.Env = dir, cluster.Environment()
	s.must(s.Client.Start(cmd))
	s.must(cmd.Wait())
	s.exec(s.publisher(), "CREATE TABLE feed (number bigint PRIMARY KEY)", "CREATE PUBLICATION feed FOR TABLE feed")
	s.query("CREATE TABLE feed (number bigint)") // without a key, so that a repeated row is visible
	s.feed = s.startWriter(Pace{Every: 500 * time.Millisecond, Timeout: time.Minute}, "feed", s.publisher(), false)
}

func (s *soak) publisher() *pgx.ConnConfig {
	config := at(s.Superuser(), s.Client, s.Client)
	config.User = "postgres"
	return config
}

// subscribe creates the subscription feed, or replaces it, and copies the table.
func (s *soak) subscribe() {
	s.await("the subscription is created", func() error {
		s.dropSubscriptions("feed")
		s.query("TRUNCATE feed")
		_, err := queryValue(s.publisher(), queryTimeout,
			"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
		if err == nil {
			_, err = queryValue(s.Superuser(), time.Minute, fmt.Sprintf("CREATE SUBSCRIPTION feed CONNECTION "+
				"'host=%s user=postgres' PUBLICATION feed WITH (synchronous_commit = on)", s.Client.Addr))
		}
		return err
	})
	s.await("the table feed is copied", func() error {
		if state := s.query("SELECT srsubstate FROM pg_subscription_rel"); state != "r" {
			return fmt.Errorf("its state is %q", state)
		}
		return nil
	})
}

// checkSubscription checks that the cluster has each of the publisher's rows once. If the operator has discarded commits
// or dropped the subscription, it subscribes again first, as the guides require.
func (s *soak) checkSubscription() error {
	if s.feed == nil {
		return nil
	}
	if s.round.discarded || s.query("SELECT count(*) FROM pg_subscription WHERE subname = 'feed'") == "0" {
		s.subscribe()
		s.markLogs()
	}
	summary := fmt.Sprint("SELECT count(*) || ' rows with the sum ' || coalesce(sum(number), 0) FROM feed WHERE number <= ",
		s.feed.last.Load())
	want, err := queryValue(s.publisher(), cluster.Timeout, summary)
	s.must(err)
	return s.eventually("subscription", func() error {
		if got := s.query(summary); got != want {
			return fmt.Errorf("the publisher has %s, and the cluster %s", want, got)
		}
		return nil
	})
}
