package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/soaksql"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// soak is one long-lived cluster with its clients, and a model of the rows that it must have. The model is derived from
// the responses that the clients have received and from the operator's commands, never from ram's status.
type soak struct {
	*Cluster
	layout layout
	// selected are the names of the checks that run.
	selected []string
	// onFailure is called for each broken check. The soak continues if it returns.
	onFailure func(check string, err error)
	broken    map[string]bool // the checks that have failed

	hosts      []string // all nodes, including the one that is not in the spec
	repository string   // the directory of the backups
	git        *gittest.Repo
	// existing is the system identifier in bootstrap.existing, or empty if the spec has bootstrap.restore.
	existing string
	// installations are the programs of PostgreSQL, by major version.
	installations map[int]*pgtest.Installation
	// nextRamd is a ramd with a higher format, or empty if there is none. upgradedRamd is set once it is installed.
	nextRamd     string
	upgradedRamd bool
	// resources is the resources block of the spec, or empty if it has none.
	resources string
	// walDir is the name of each node's wal_dir on its DataDisk, or empty if the spec has none.
	walDir string
	// access is nil except during the step access.
	access *accessRules
	// tuned has the blocks of the step settings, and is otherwise empty.
	tuned string

	writer   *Writer   // nil between rounds
	consumer *consumer // nil unless its check is selected
	feed     *Writer   // the client of the publisher; nil without the option feed
	history  history
	moments  []moment
	// orders is the latest number that a loadClient has used.
	orders atomic.Int64
	// oldest is the horizon at the end of the previous round, or after a fork. No node needs anything older.
	oldest horizon
	// logged counts the errors that the nodes have logged in consecutive rounds while the cluster was idle.
	logged map[string]int

	round roundState
}

// roundState is the state of a soak that is reset before each round.
type roundState struct {
	random *rand.Rand // for the checks
	step   plannedStep
	// disturbed is set once a fault was injected, or a command was interrupted. Later commands may then fail.
	disturbed bool
	// locksOut is set once a step has begun that makes PostgreSQL reject some clients.
	locksOut bool
	// alarming is set once a step has begun that may cause a warning.
	alarming bool
	// lackedCopies is set if a step began while a node was not known to have a copy of the consumer's slot.
	lackedCopies bool
	// overflowed is set while a transaction has many subtransactions. A standby that starts then accepts no connections,
	// so an operation that restarts one waits for that transaction.
	overflowed bool
	// forked is set if the cluster was restored, upgraded or taken over.
	forked bool
	// discarded is set if the cluster may have lost commits with the operator's consent.
	discarded bool
	// restoresEarliest makes the check restore use the earliest moment instead of a random one.
	restoresEarliest bool
	// suspect is the node of the latest accident, or empty; see accidentSteps.
	suspect string
	// mistaken is set once an operator has let a standby write WAL. ungranted are the timelines that such standbys began.
	mistaken  bool
	ungranted []pg.Timeline
	// stock are the clients of the table stock, which run until the cluster has settled.
	stock *stockClients
	// planned has the nodes that must neither crash nor be cloned, with the start of the round in their logs.
	planned map[string]logPosition
	// rejected is the latest of the repeatableCommands that has failed in a disturbed round, or nil.
	rejected []string
	// pending completes the steps whose outcome is known only after the repair.
	pending []func()
	// lastEvent and backups are those that preceded the round.
	lastEvent uint64
	backups   []string
	// awaited are the paths of the archived WAL files at a time when the destination was away.
	awaited []string
	// repaired is when the last step had ended.
	repaired time.Time
	// ledger is that of the latest writer, and segment the WAL file with its last commit.
	ledger  *Ledger
	segment string
	// logSizes are the sizes of the log files when the cluster had settled, by path.
	logSizes map[string]int64
	// failed is set once a check has failed. unhealthy are the errors that ramctrl health must report.
	failed    bool
	unhealthy []error
}

// newSoak forms a cluster, creates the application's objects, and takes the first backup.
func newSoak(t testing.TB, l layout, selected []string, onFailure func(check string, err error)) *soak {
	t.Helper()
	if l.has("no-consumer") {
		selected = cluster.Except(selected, "consumer")
	}
	s := &soak{layout: l, selected: selected, onFailure: onFailure, broken: map[string]bool{}}
	s.installations = map[int]*pgtest.Installation{}
	s.repository, _ = cluster.EmptyRepository(t)
	base := l.nodes()
	s.Cluster, s.hosts = newCluster(t, base, l.timing(), l.has("endpoint")), base.Nodes
	if l.has("volumes") {
		s.MountVolumes()
		s.useDataDisks()
	} else {
		s.MountDisks(s.layout.diskSize())
	}
	s.CtlOK("backup", "keygen", "--out", s.backupKey())
	s.configure()
	if l.has("adopted") {
		s.formByAdoption()
	} else {
		s.form()
	}
	s.ExecPrimary(createApplication)
	s.logInAsAdmin()
	if l.has("busy") {
		s.createLoadTables()
	}
	if l.has("tablespace") {
		s.createTablespace()
	}
	if l.has("feed") {
		s.startPublisher()
		s.subscribe()
	}
	s.await("first backup", func() error { return s.run("backup", "create") })
	if s.history.backups = s.storedBackups(); len(s.history.backups) == 0 {
		t.Fatalf("there is no backup in %s", s.repository)
	}
	if slices.Contains(selected, "consumer") {
		s.consumer = &consumer{}
		if l.has("busy") && l.has("slot") {
			s.publishSpec()
			s.await("the slot is declared", func() error { return s.run(s.approvedCommand()...) })
			s.AwaitConverged()
		}
		s.resetConsumer()
	}
	return s
}

// createApplication creates the roles and the tables of the clients.
const createApplication = `CREATE ROLE admin SUPERUSER LOGIN PASSWORD 'secret'; CREATE ROLE app LOGIN PASSWORD 'secret';
	CREATE TABLE ledger (number bigint PRIMARY KEY); ` + soaksql.Create + "GRANT ALL ON ledger, stock TO app; " +
	createConstant + createDamageable

func (s *soak) backupKey() string { return s.clientFile("backup.key") }

// form starts ramd on all members for the first time, and waits until the cluster has converged.
func (s *soak) form() {
	s.publishSpec()
	s.Start(s.names...)
	s.AwaitFormed()
	s.await("the spec is applied", func() error { return s.run(s.approvedCommand()...) })
	s.AwaitConverged()
}

// logInAsAdmin makes Superuser a role that survives a rebuild, and makes it try every host, even if it is no member.
func (s *soak) logInAsAdmin() {
	members := s.names
	s.names = cluster.Except(s.hosts, s.base.Witnesses...)
	s.UseSuperuser(cluster.Credentials{User: "admin", Password: "secret"})
	s.names = members
}

// play runs the steps of a round while the clients work, repairs all faults, and runs the checks.
func (s *soak) play(steps soakRound) {
	s.walDamaged = false
	s.round = roundState{random: rand.New(rand.NewPCG(steps[len(steps)-1].number, 0)), lastEvent: s.LastEvent()}
	s.round.backups = s.storedBackups()
	s.beginPlanned()
	s.startWriting()
	s.query(soaksql.RefillStock())
	s.round.stock = s.startStockClients()
	finishLoad := s.startLoad()
	for _, step := range steps {
		if !step.isPlanned() {
			s.report("planned", s.endPlanned())
		}
		if step.causesAlarm() {
			s.report("notifications", s.endQuiet())
		}
		s.perform(step)
	}
	s.round.repaired = time.Now()
	s.settle()
	s.repeatRejected()
	s.logf("  settled")
	s.round.stock.stop()
	finishLoad()
	if s.round.forked {
		s.oldest = s.currentHorizon() // the earlier one is on another branch
	}
	s.startWriting()
	s.stopWriting()
	s.addMoment()
	s.awaitStaleSenders()
	s.markLogs()
	for _, c := range soakChecks {
		if c.run != nil && slices.Contains(s.selected, c.name) {
			s.report(c.name, s.runCheck(c))
		}
	}
	s.oldest = s.currentHorizon()
	s.addBackups()
}

// perform selects the node of a step, and runs the step.
func (s *soak) perform(step plannedStep) {
	if s.consumer != nil && !s.round.lackedCopies {
		s.round.lackedCopies = !s.hasSlotCopies()
	}
	s.round.step = step
	chosen := step.choices()
	node := s.find(chosen.role, chosen.pick)
	s.logf("  %s (%s)", step, node)
	step.run(s, node, chosen.pick)
}

func (s *soak) runCheck(c soakCheck) error {
	began := time.Now()
	err := c.run(s)
	if took := time.Since(began); took > 5*time.Second {
		s.logf("  the check %s took %s", c.name, took.Round(time.Second))
	}
	if err != nil && c.unhealthy {
		s.round.unhealthy = append(s.round.unhealthy, err)
	}
	return err
}

// report records the result of a check, unless that check is not selected.
func (s *soak) report(check string, err error) {
	if err != nil && slices.Contains(s.selected, check) {
		s.broken[check], s.round.failed = true, true
		s.onFailure(check, err)
	}
}

func (s *soak) logf(format string, args ...any) {
	fmt.Printf("soak: %s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// settle repairs all faults, ends the open transactions, completes the interrupted steps, and waits until the cluster
// has converged and no operation is in progress.
func (s *soak) settle() {
	s.Repair()
	for len(s.round.pending) > 0 {
		next := s.round.pending[0]
		s.round.pending = s.round.pending[1:]
		next()
	}
	s.endPreparedTransactions()
	settled := s.AwaitReported("the cluster settles", func(now status.Status) error {
		s.repairCache(now)
		s.discardManualWrites(now)
		if len(now.Operations) > 0 {
			return fmt.Errorf("operation %d is in progress: %s", now.Operations[0].ID, now.Operations[0].Summary)
		}
		// A cluster converges without the copies of a slot that is new and undeclared.
		for _, slot := range now.Slots {
			if len(slot.MissingOn) > 0 {
				return fmt.Errorf("the nodes %q have no copy of slot %s", slot.MissingOn, slot.Name)
			}
		}
		return cluster.Converged(now)
	})
	// A fault can interrupt a verification, which fails the health check until the operator repeats it.
	b := settled.Backups
	if hasFailed := b != nil && !b.VerificationFailed.IsZero(); hasFailed && len(b.Damage) == 0 {
		s.await("a failed verification is repeated", func() error { return s.run("backup", "verify") })
	}
}

// run runs ramctrl, and returns an error unless it succeeds within s.Timeout.
func (s *soak) run(args ...string) error { return commandError(args, s.Ctl(args...)) }

func commandError(args []string, r cluster.Result) error {
	if r.Code != 0 {
		return fmt.Errorf("ramctrl %s: %s", strings.Join(args, " "), strings.TrimSpace(r.String()))
	}
	return nil
}

// operate runs an operator's command, and reports whether it has succeeded. It must succeed unless the round is
// disturbed. A quarter of the commands are interrupted, so that the next step begins while their work continues.
func (s *soak) operate(args ...string) bool {
	f, limit := s.round.step.choices(), s.Timeout()
	switch {
	case f.pick>>32%4 == 0:
		limit = f.delay / 2
	case s.round.disturbed, s.round.overflowed:
		limit = 20 * time.Second
	}
	r := s.CtlFor(limit, args...)
	err := commandError(args, r)
	switch {
	case err == nil:
	case s.round.disturbed, r.Code == -1 && limit < s.Timeout():
		s.T().Log(err)
		if r.Code > 0 && slices.Contains(repeatableCommands, strings.Join(args, " ")) {
			s.round.rejected = args
		}
	default:
		s.report("commands", err)
	}
	s.round.disturbed = s.round.disturbed || err != nil
	return err == nil
}

// repeatableCommands are valid in every settled cluster. changeSpec repeats the changes of the spec.
var repeatableCommands = []string{
	"switchover --auto-approve", "restart --auto-approve",
	"backup create", "backup create --full", "backup create --from primary",
}

// repeatRejected checks that a fault or an interrupted command has caused no lasting rejection: the command must
// succeed now that the cluster has settled.
func (s *soak) repeatRejected() {
	if s.round.rejected == nil {
		return
	}
	s.logf("  repeating ramctrl %s", strings.Join(s.round.rejected, " "))
	s.report("commands", s.eventually("commands", func() error { return s.run(s.round.rejected...) }))
	s.round.repaired = time.Now()
	s.settle()
}

// await retries attempt until it returns nil. After s.Timeout it fails the test.
func (s *soak) await(description string, attempt func() error) {
	s.T().Helper()
	if err := retry(s.Timeout(), attempt); err != nil {
		s.T().Fatalf("timed out waiting until %s: %v\n%s", description, err, s.Dump())
	}
}

// eventually retries a part of a check until it returns nil, and returns its last error. The timeout is short if the
// check has failed before, or if the round has already waited in vain for WAL to be released.
func (s *soak) eventually(check string, attempt func() error) error {
	if s.broken[check] || len(s.round.unhealthy) > 0 {
		return retry(5*time.Second, attempt)
	}
	return retry(checkRetryTimeout, attempt)
}

// checkRetryTimeout exceeds the minute for which PostgreSQL's archiver sleeps after an error.
const checkRetryTimeout = 75 * time.Second

func retry(timeout time.Duration, attempt func() error) error {
	deadline := time.Now().Add(timeout)
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 3*time.Second) {
		if err := attempt(); err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pause)
	}
}

// query runs statements on the node that accepts writes, and returns the first value of the last one. It retries them
// after an error.
func (s *soak) query(sql string) (value string) {
	s.await("the primary runs "+sql, func() (err error) {
		value, err = queryValue(s.Superuser(), cluster.Timeout, sql)
		return err
	})
	return value
}

// dataNodes returns the members that run PostgreSQL.
func (s *soak) dataNodes() []string { return s.Others(s.base.Witnesses...) }

// onDataNodes calls f for each data node, and joins the errors.
func (s *soak) onDataNodes(f func(node string) error) error {
	var errs []error
	for _, node := range s.dataNodes() {
		if err := f(node); err != nil {
			errs = append(errs, fmt.Errorf("node %s: %w", node, err))
		}
	}
	return errors.Join(errs...)
}

// operationsAfter returns the operations of a kind that were started after a time.
func (s *soak) operationsAfter(kind state.OperationKind, after time.Time) (found []state.Operation) {
	s.await("the operations are listed", func() error {
		found = nil
		return s.Get(s.Leader(), "/operations", &found)
	})
	return slices.DeleteFunc(found, func(op state.Operation) bool { return op.Kind != kind || op.Started.Before(after) })
}

// applicationConfig returns the configuration of the writer, which uses the endpoint and the poolers, if any.
func (s *soak) applicationConfig() *pgx.ConnConfig {
	config := s.Superuser()
	config.User, config.Password = "app", "secret"
	if s.layout.has("endpoint") {
		config.Host, config.Fallbacks = VirtualAddress, nil
		if s.layout.shape == "sites" {
			config.Fallbacks = []*pgconn.FallbackConfig{{Host: westAddress, Port: config.Port}}
		}
	}
	if s.layout.has("pooler") {
		config.Port = 6432
		for _, f := range config.Fallbacks {
			f.Port = config.Port
		}
	}
	return config
}

// wipe kills hosts and empties their disks.
func (s *soak) wipe(nodes ...string) {
	s.KillTree(nodes...)
	s.saveLogs(nodes...)
	for _, node := range nodes {
		for _, disk := range []Disk{StateDisk, DataDisk} {
			files, _ := filepath.Glob(filepath.Join(s.Dir(node), string(disk), "*"))
			for _, file := range files {
				s.must(os.RemoveAll(file))
			}
		}
		s.must(os.RemoveAll(s.SpecFile(node)))
		s.makeWALDirs(node)
	}
}
