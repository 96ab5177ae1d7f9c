package faults

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// originName is the name of the host from which the database is migrated.
const originName = "origin"

// migratedBlocks are the blocks of the migrated database, given the path of its owner's password and its origin block.
const migratedBlocks = `role "shopper" {
  login         = true
  password_file = %q
}
database "shop" {
  owner = "shopper"
  %s
}
`

// migrationState is the part of the output of ramctrl migration status that the step reads.
type migrationState struct {
	Stage            state.MigrationStage
	Serving          spec.Side
	Reported         bool
	Stopped, Problem string
	Operation        uint64
}

// migrationRun is one run of the step.
type migrationRun struct {
	*soak
	origin *cluster.Origin
	ledger *workload.Ledger
	random *rand.Rand
	// reverses is set if the migration has a way back.
	reverses bool
}

// migrate migrates a database in while an application writes to whichever side admits it. It injects a fault into a
// copy, a comparison and each of some cutovers. The side that serves afterwards must have every acknowledged row, and
// the other must be closed. The step finally removes the database.
func (s *soak) migrate(_ string, pick uint64) {
	s.settle()
	s.round.disturbed = true
	m := &migrationRun{soak: s, random: rand.New(rand.NewPCG(pick, 0x6d6f76)), reverses: s.layout.version >= 17}
	m.startOrigin()
	addresses := []workload.Address{m.address(originName)}
	for _, node := range s.dataNodes() {
		addresses = append(addresses, m.address(node))
	}
	m.ledger = workload.StartLedger(s.T(), addresses...)
	m.declare(m.origin.Block(fmt.Sprint("reverse = ", m.reverses)))

	m.disturb(state.MigrationCopy, "restart", "--auto-approve")
	serving := m.disturb(state.MigrationCompare, "compare")
	for _, stage := range []state.MigrationStage{state.MigrationGate, state.MigrationOpen, state.MigrationGate} {
		if serving == spec.SideOrigin || m.reverses {
			serving = m.disturb(stage, "cutover", "--auto-approve", "--to", string(serving.Other()))
		}
	}

	m.ledger.Stop()
	m.declare("")
	const leftovers = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication) + " +
		"(SELECT count(*) FROM pg_subscription)"
	if m.origin.Admin(leftovers) != "0" {
		s.report("migration", fmt.Errorf("the origin still has objects of the migration:\n%s", m.origin.Footprint()))
	}
	m.origin.Stop()
	s.must(os.RemoveAll(s.Dir(originName)))
	s.migrated = ""
	s.applyWithApproval()
	s.query("DROP DATABASE IF EXISTS shop WITH (FORCE)")
	s.query("DROP ROLE IF EXISTS shopper")
}

func (m *migrationRun) startOrigin() {
	if m.network.hosts[originName] == nil {
		m.network.hosts[originName] = m.network.newHost(m.T(), originName, 100)
	}
	// Its sender gives up soon on a lost primary.
	m.origin = m.StartOrigin(originName, m.installed().BinDir, "wal_sender_timeout = 10s", "wal_receiver_timeout = 10s")
	m.origin.App(workload.CreateLedger)
	m.origin.Admin("ALTER ROLE app RENAME TO shopper") // the cluster has a role app
}

// declare rolls out the database with an origin block, which may be empty.
func (m *migrationRun) declare(origin string) {
	m.migrated = fmt.Sprintf(migratedBlocks, m.origin.AppPasswordFile, origin)
	m.applyWithApproval()
}

// address returns how the application logs in to a host.
func (m *migrationRun) address(host string) workload.Address {
	config, err := pgx.ParseConfig("host=any sslmode=require user=shopper dbname=shop connect_timeout=2")
	m.must(err)
	config.Password = cluster.AppPassword
	config.DialFunc = m.Client.Dial
	return workload.Address{Host: m.Host(host), Port: 5432, Config: config}
}

// state returns the zero value if no node responds.
func (m *migrationRun) state() migrationState {
	var out struct{ Migrations []migrationState }
	if json.Unmarshal([]byte(m.Ctl("migration", "status", "-o", "json").Stdout), &out) != nil || len(out.Migrations) != 1 {
		return migrationState{}
	}
	return out.Migrations[0]
}

// disturb starts a subcommand of ramctrl migration, injects a fault in a stage or just after it, repairs that, and
// checks the result. It returns the side that serves.
func (m *migrationRun) disturb(stage state.MigrationStage, command string, flags ...string) spec.Side {
	primary := m.Primary()
	before := m.state()
	m.CtlOK(append([]string{"migration", command, "shop", "--detach"}, flags...)...)
	now := m.state()
	for deadline := time.Now().Add(10 * time.Second); now.Stage != stage && now.Serving == before.Serving && time.Now().Before(deadline); {
		now = m.state()
	}
	// A lost slot ends the migration, which can be restarted only before a cutover.
	faults := []string{"ramd killed", "host lost", "origin unreachable"}
	if command != "cutover" {
		faults = append(faults, "slots lost")
	}
	fault := oneOf(m.random.Uint64(), faults...)
	m.logf("    migration %s: %s in the stage %s", command, fault, now.Stage)
	switch fault {
	case "ramd killed":
		m.Kill9(primary)
	case "host lost":
		m.KillHost(primary)
		m.AwaitNewPrimary(primary)
	case "origin unreachable":
		m.origin.Stop()
		time.Sleep(m.round.step.choices().delay)
		m.origin.Start()
	case "slots lost":
		m.origin.Admin(`DO $$ BEGIN PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active;
			EXCEPTION WHEN object_in_use OR undefined_object THEN END $$`)
	}
	m.Repair()
	serving := m.awaitRecovery(fault == "slots lost")
	m.checkSides(serving)
	return serving
}

// awaitRecovery waits until the migration has passed a comparison, or has ended after a cutover without a way back. It
// restarts a migration that has lost its slots, and returns the side that serves.
func (m *migrationRun) awaitRecovery(lostSlots bool) spec.Side {
	var now migrationState
	m.await("the migration has recovered", func() error {
		now = m.state()
		isIdle := now.Reported && now.Problem == "" && now.Operation == 0
		switch {
		case now.Stage == state.MigrationDetached && now.Serving == spec.SideCluster && !m.reverses:
			return nil
		case now.Stage == state.MigrationDetached && lostSlots:
			_ = m.run("migration", "restart", "shop", "--auto-approve") // a failure shows in the next attempt
		case now.Stage == state.MigrationFollow && isIdle:
			return m.run("migration", "compare", "shop")
		}
		return fmt.Errorf("%+v", now)
	})
	m.settle()
	return now.Serving
}

// checkSides checks that one side has every acknowledged row, and that the other admits no application.
func (m *migrationRun) checkSides(serving spec.Side) {
	m.ledger.AwaitWrites(m.T())
	for side, host := range map[spec.Side]string{spec.SideOrigin: originName, spec.SideCluster: m.Primary()} {
		conn, err := m.address(host).Connect(m.T().Context())
		if isOpen := err == nil; isOpen != (side == serving) {
			m.report("migration", fmt.Errorf("the %s serves, and the login to the %s returns: %v", serving, side, err))
		}
		if err != nil {
			continue
		}
		m.ledger.Check(m.T(), conn)
		closeNow(conn.PgConn())
	}
}
