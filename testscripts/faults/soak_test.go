package faults

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestSoak runs one cluster after another for RAM_SOAK_HOURS, each for up to RAM_SOAK_ROUNDS rounds. README.md
// describes the variables.
func TestSoak(t *testing.T) {
	if os.Getenv("RAM_SOAK_HOURS") == "" {
		t.Skip("optional: make soak runs it")
	}
	hours := fromEnv(t, "RAM_SOAK_HOURS", 0.0, func(s string) (float64, error) { return strconv.ParseFloat(s, 64) })
	seed := fromEnv(t, "RAM_SOAK_SEED", uint64(1), func(s string) (uint64, error) { return strconv.ParseUint(s, 10, 64) })
	count, steps := fromEnv(t, "RAM_SOAK_ROUNDS", 100, strconv.Atoi), fromEnv(t, "RAM_SOAK_STEPS", nil, parseSoakRounds)
	run := soakRun{
		checks: fromEnv(t, "RAM_SOAK_CHECKS", checkNames(), parseChecks), keepGoing: os.Getenv("RAM_SOAK_KEEP_GOING") != "",
	}
	// .ci/versions.sh provides the programs, and no compiler.
	if os.Getenv("RAM_TEST_PROGRAMS") == "" && (steps == nil || strings.Contains(steps.String(), "upgrade-ramd")) {
		run.nextRamd = filepath.Join(cluster.BuildNextFormat(t), "ramd")
	}
	for end := time.Now().Add(time.Duration(hours * float64(time.Hour))); time.Now().Before(end); seed++ {
		run.name, run.layout = fmt.Sprint("seed ", seed), fromEnv(t, "RAM_SOAK_LAYOUT", newLayout(seed), parseLayout)
		run.layout.version = fromEnv(t, "RAM_SOAK_POSTGRES", run.layout.version, strconv.Atoi)
		run.layout.options = cluster.Except(run.layout.options, strings.Split(os.Getenv("RAM_SOAK_WITHOUT"), ",")...)
		for _, step := range slices.Concat(steps...) {
			if !run.layout.permits(step.soakStep) {
				t.Fatalf("the step %s needs a LAYOUT with %s", step.name, step.needs)
			}
		}
		rounds := steps
		if steps == nil {
			rounds, run.end = newSoakRounds(seed, run.layout, count), end
		}
		played, check := run.play(t, rounds)
		if check != "" && os.Getenv("RAM_SOAK_SHORTEN") != "" {
			run.name, run.end, run.keepGoing = "shortened", time.Time{}, false
			played = shorten(played, func(fewer soakRounds) bool { _, broken := run.play(t, fewer); return broken == check })
			fmt.Printf("soak: the shortest sequence that breaks %s: %s\n", check, run.command(played))
		}
		if steps != nil || check != "" && !run.keepGoing {
			return
		}
	}
}

// TestShortSoak plays fixed rounds with all checks but that of the consumer, which TestLogicalConsumers covers for each
// commit. It does not run in parallel with other clusters, because starved nodes raise warnings.
func TestShortSoak(t *testing.T) {
	Need(t)
	rounds, err := parseSoakRounds("ddl@2+subscriptions@19+prepared-transaction@2+backup@5 " +
		"long-transaction@5+switchover@5 unlogged+loss@3 restore@10")
	if err != nil {
		t.Fatal(err)
	}
	checks := cluster.Except(checkNames(), "consumer")
	l := layout{shape: "three", version: 18, options: []string{"tablespace", "feed"}}
	soakRun{name: "fixed", layout: l, checks: checks}.play(t, rounds)
}

// A standby of the rebuilt cluster has never seen the repository. The repair fails if a node has created it again.
func TestFaultsRepositoryIsAbsentAfterARebuild(t *testing.T) {
	testenv.Nightly(t)
	Need(t)
	rounds, err := parseSoakRounds("backup rebuild+repository-absent@7255")
	if err != nil {
		t.Fatal(err)
	}
	soakRun{name: "fixed", layout: layout{shape: "three", version: 15}, checks: checkNames()}.play(t, rounds)
}

func TestFaultsDamageInTheRepository(t *testing.T) {
	testenv.Nightly(t)
	Need(t)
	rounds, err := parseSoakRounds("switchover@5+repository-damage@10 repository-damage@13 repository-damage@5")
	if err != nil {
		t.Fatal(err)
	}
	checks := []string{"restorable", "restore", "archive", "health", "notifications"}
	soakRun{name: "fixed", layout: layout{shape: "three", version: 15}, checks: checks}.play(t, rounds)
}

// soakRun holds the settings for one cluster of a soak.
type soakRun struct {
	name   string
	layout layout
	checks []string
	// nextRamd is that of the soak.
	nextRamd string
	// keepGoing makes the soak continue after a broken check.
	keepGoing bool
	// end is the time after which no round begins. The zero value means no limit.
	end time.Time
}

// play runs rounds on a new cluster, in a subtest. It returns the rounds that it has begun, and the name of the first
// broken check. That name is "progress" if the cluster did not settle or a step could not continue, and empty if the
// subtest has passed.
func (r soakRun) play(t *testing.T, rounds soakRounds) (played soakRounds, first string) {
	began := time.Now()
	announce := func(check string, err error) {
		first = cmp.Or(first, check)
		fmt.Printf("soak: BROKEN: %s, round %d, after %s: check %s: %v\nsoak: to replay: %s\n", r.name, len(played),
			time.Since(began).Round(time.Second), check, err, r.command(played))
	}
	stopped := false // by a broken check
	// A repeated name would get a "#", which cannot be part of the repository's URL.
	passed := t.Run(fmt.Sprint(r.name, began.Format(" 15:04:05")), func(t *testing.T) {
		defer func() {
			if !stopped && t.Failed() {
				announce("progress", fmt.Errorf("see the output of %s", t.Name()))
			}
			if first != "" {
				t.Fail() // keeps the logs
			}
		}()
		fmt.Printf("soak: %s: %s\n", r.name, r.layout)
		var s *soak
		s = newSoak(t, r.layout, r.checks, func(check string, err error) {
			if announce(check, err); !r.keepGoing {
				stopped = true
				t.Fatalf("check %s: %v\nto replay: %s\n%s", check, err, r.command(played), s.Dump())
			}
		})
		s.nextRamd = r.nextRamd
		for _, round := range rounds {
			if !r.end.IsZero() && time.Now().After(r.end) {
				break
			}
			played = append(played, round)
			s.logf("round %d: %s", len(played), round)
			s.play(round)
		}
	})
	if !passed && first == "" {
		announce("progress", fmt.Errorf("the cluster did not shut down cleanly"))
	}
	fmt.Printf("soak: %s: %d rounds in %s, passed: %t\n", r.name, len(played), time.Since(began).Round(time.Second), passed)
	return played, first
}

// command returns the command that replays rounds.
func (r soakRun) command(rounds soakRounds) string {
	checks := ""
	if !slices.Equal(r.checks, checkNames()) {
		checks = " RAM_SOAK_CHECKS=" + strings.Join(r.checks, ",")
	}
	return fmt.Sprintf("make soak LAYOUT=%s%s STEPS='%s'", r.layout, checks, rounds)
}

// fromEnv parses an environment variable. It returns fallback if the variable is empty.
func fromEnv[T any](t *testing.T, name string, fallback T, parse func(string) (T, error)) T {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	value, err := parse(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

func checkNames() (names []string) {
	for _, c := range soakChecks {
		names = append(names, c.name)
	}
	return names
}

// parseChecks parses a list of the checks to run, such as "rows,wal", or of those to omit, such as "-consumer,-logs".
func parseChecks(text string) ([]string, error) {
	names := strings.Split(strings.ReplaceAll(text, "-", ""), ",")
	if unknown := cluster.Except(names, checkNames()...); len(unknown) > 0 {
		return nil, fmt.Errorf("unknown checks %q: choose from %s", unknown, strings.Join(checkNames(), ", "))
	}
	if strings.HasPrefix(text, "-") {
		return cluster.Except(checkNames(), names...), nil
	}
	return names, nil
}

// The check planned depends on the wording of two logs.
func TestSoakDetectsCrashesAndClones(t *testing.T) {
	s := &soak{Cluster: formed(t, threeNodes, LongLease)}
	standby := s.Others(s.Primary())[0]
	expect := func(text string, cause func()) {
		t.Helper()
		s.beginPlanned()
		postmaster := s.Postmaster(standby)
		cause()
		s.Until("a new server runs", func() bool {
			replaced := s.Postmaster(standby) != postmaster
			_, err := s.tryQuery(standby, "SELECT 1")
			return replaced && err == nil
		})
		s.AwaitConverged()
		if err := s.endPlanned(); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("the check returned %v, want an error with %q", err, text)
		}
	}
	expect(`"act":"clone"`, func() { s.CtlOK("reinit", standby, "--auto-approve") })
	expect("was interrupted", func() { s.KillPostmaster(standby) })
}
