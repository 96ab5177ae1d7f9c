package faults

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The options of TestSoak, which README.md describes.
var (
	hoursFlag     = flag.Float64("soak.hours", 0, "duration of the soak; 0 skips it")
	seedFlag      = flag.Uint64("soak.seed", 1, "first seed")
	roundsFlag    = flag.Int("soak.rounds", 100, "number of rounds for each seed")
	layoutFlag    = flag.String("soak.layout", "", "layout that replaces the seed's")
	postgresFlag  = flag.Int("soak.postgres", 0, "major version that replaces the layout's")
	withoutFlag   = flag.String("soak.without", "", "options to remove from every layout")
	stepsFlag     = flag.String("soak.steps", "", "rounds that replace the seed's")
	checksFlag    = flag.String("soak.checks", "", "checks to run or to omit")
	keepGoingFlag = flag.Bool("soak.keep-going", false, "continue after a broken check")
	shortenFlag   = flag.Bool("soak.shorten", false, "search for the fewest steps that break the same check")
)

// TestSoak runs one cluster after another, each with the next seed.
func TestSoak(t *testing.T) {
	if *hoursFlag == 0 {
		t.Skip("optional: make soak runs it")
	}
	steps := parseOr(t, *stepsFlag, nil, parseSoakRounds)
	run := soakRun{checks: parseOr(t, *checksFlag, checkNames(), parseChecks), keepGoing: *keepGoingFlag}
	// .ci/test/versions.sh provides the programs, and no compiler.
	if os.Getenv("RAM_TEST_PROGRAMS") == "" && (steps == nil || strings.Contains(steps.String(), "upgrade-ramd")) {
		run.nextRamd = filepath.Join(cluster.BuildNextFormat(t), "ramd")
	}
	end := time.Now().Add(time.Duration(*hoursFlag * float64(time.Hour)))
	for seed := *seedFlag; time.Now().Before(end); seed++ {
		run.name, run.layout = fmt.Sprint("seed ", seed), parseOr(t, *layoutFlag, newLayout(seed), parseLayout)
		run.layout.version = cmp.Or(*postgresFlag, run.layout.version)
		run.layout.options = cluster.Except(run.layout.options, strings.Split(*withoutFlag, ",")...)
		for _, step := range slices.Concat(steps...) {
			if !run.layout.permits(step.soakStep) {
				t.Fatalf("the step %s needs a LAYOUT with %s", step.name, step.needs)
			}
		}
		rounds := steps
		if steps == nil {
			rounds, run.end = newSoakRounds(seed, run.layout, *roundsFlag), end
		}
		played, check := run.play(t, rounds)
		if check != "" && *shortenFlag {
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

// The numbers select the variants of each accident, which the tests in history_test.go do not repeat.
func TestFaultsAccidents(t *testing.T) {
	testenv.Nightly(t)
	Need(t)
	rounds, err := parseSoakRounds("manual-promotion@7+repair+lag-and-loss manual-promotion@3 manual-promotion@2+switchover " +
		"run-without-signal@2+switchover run-without-signal@3 run-without-signal@8+repair+switch-to-suspect " +
		"signal-put-back@2+primary-lost signal-put-back@9+repair+lag-and-loss " +
		"stopped-standby-changed@6 stopped-standby-changed@1+primary-lost stopped-standby-changed@10 " +
		"new-primary-cut-off@1+repair+switch-to-suspect new-primary-cut-off@4 commit-on-one-standby")
	if err != nil {
		t.Fatal(err)
	}
	l := layout{shape: "three", version: 18, options: []string{"cascade", "no-consumer"}}
	checks := []string{"survival", "rows", "promotion", "timelines", "health"}
	soakRun{name: "fixed", layout: l, checks: checks}.play(t, rounds)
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
		checks = " FLAGS=-soak.checks=" + strings.Join(r.checks, ",")
	}
	return fmt.Sprintf("make soak LAYOUT=%s%s STEPS='%s'", r.layout, checks, rounds)
}

// parseOr parses the value of a flag. It returns fallback if that is empty.
func parseOr[T any](t *testing.T, text string, fallback T, parse func(string) (T, error)) T {
	t.Helper()
	if text == "" {
		return fallback
	}
	value, err := parse(text)
	if err != nil {
		t.Fatalf("%q: %v", text, err)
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
