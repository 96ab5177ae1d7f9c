package faults

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/cluster"
)

// visitor is a client with its own role, whose access the step access changes. The other clients keep theirs.
type visitor struct {
	role        string
	tls, pooled bool
}

// accessRules is the part of the spec that decides whether visitors can log in.
type accessRules struct {
	// hba are the lines for visitors. A line that rejects them follows.
	hba    []string
	tlsOff bool
	// roles has the content of each visitor's role block.
	roles map[string]string
	// connect is the role that has the privilege CONNECT on the visitors' database.
	connect string
}

const (
	visitorsLine = "host visited +visitors 10.77.0.0/16 scram-sha-256"
	visitorsRole = "login = true\nmember_of = [\"visitors\"]\n"
)

// visitors returns one client for each way to connect.
func (s *soak) visitors() []visitor {
	all := []visitor{{role: "visitor_plain"}, {role: "visitor_tls", tls: true}}
	if s.layout.has("pooler") {
		all = append(all, visitor{role: "visitor_pooled", pooled: true}, visitor{role: "visitor_pooled_tls", pooled: true, tls: true})
	}
	return all
}

// openAccess returns the rules that admit every visitor.
func openAccess(visitors []visitor) *accessRules {
	rules := &accessRules{hba: []string{visitorsLine}, roles: map[string]string{}, connect: "visitors"}
	for _, v := range visitors {
		rules.roles[v.role] = visitorsRole
	}
	return rules
}

// mutate makes one random change, which may or may not affect a visitor, and describes it.
func (r *accessRules) mutate(random *rand.Rand, visitors []visitor) string {
	pick := func(from ...string) string { return oneOf(random.Uint64(), from...) }
	role := oneOf(random.Uint64(), visitors...).role
	switch random.IntN(7) {
	case 0, 1:
		r.hba[len(r.hba)-1] = fmt.Sprintf("%s %s +visitors %s scram-sha-256", pick("host", "hostssl", "hostnossl"),
			pick("all", "all", "visited", "visted"), pick("10.77.0.0/16", "10.77.0.0/16", "10.78.0.0/16", "all", "samenet"))
	case 2:
		line := fmt.Sprintf("%s all %s all %s", pick("host", "hostssl", "hostnossl"), role, pick("reject", "md5", "trust"))
		r.hba = slices.Insert(r.hba, 0, line)
	case 3:
		r.tlsOff = !r.tlsOff
		return fmt.Sprintf("TLS off: %t", r.tlsOff)
	case 4, 5:
		r.roles[role] = pick("member_of = [\"visitors\"]\n", "login = true\n", visitorsRole+"inherit = false\n",
			visitorsRole+"connection_limit = 0\n", visitorsRole+"connection_limit = 50\n",
			visitorsRole+"valid_until = \"2001-01-01T00:00:00Z\"\n")
		return fmt.Sprintf("role %s: %q", role, r.roles[role])
	default:
		r.connect = pick(role, "public")
		return "CONNECT for " + r.connect
	}
	return fmt.Sprintf("hba %q", r.hba)
}

// addAccessRules adds s.access to a spec.
func (s *soak) addAccessRules(spec *cluster.Spec) {
	s.firstHBA = nil
	if s.access == nil {
		return
	}
	if s.access.tlsOff {
		spec.Postgres += "tls = \"off\"\n"
	}
	s.firstHBA = slices.Clone(s.access.hba)
	grantees := []string{"public", "visitors"}
	spec.Cluster += "role \"visitors\" {\n}\n"
	for _, v := range s.visitors() {
		s.firstHBA = append(s.firstHBA, fmt.Sprintf("host all %s all reject", v.role))
		spec.Cluster += fmt.Sprintf("role %q {\n%s}\n", v.role, s.access.roles[v.role])
		grantees = append(grantees, v.role)
	}
	spec.Cluster += "database \"visited\" {\n"
	for _, role := range grantees {
		privileges := "[]"
		if role == s.access.connect {
			privileges = `["connect"]`
		}
		spec.Cluster += fmt.Sprintf("grant {\nrole = %q\non = \"database\"\nprivileges = %s\n}\n", role, privileges)
	}
	spec.Cluster += "}\n"
}

// changeAccess makes random changes to pg_hba.conf, TLS, roles and privileges, and then reverts them. After each, every
// visitor that was connected logs in again. It may fail only if the plan has named it, and must fail if the plan was
// certain.
func (s *soak) changeAccess(_ string, pick uint64) {
	s.settle()
	s.round.locksOut = true
	visitors := s.visitors()
	for _, v := range visitors {
		s.query(fmt.Sprintf("DROP ROLE IF EXISTS %[1]s; CREATE ROLE %[1]s LOGIN PASSWORD 'secret'", v.role))
	}
	random := rand.New(rand.NewPCG(pick, 0x616363))
	admitAll := func() {
		s.access = openAccess(visitors)
		s.applyWithApproval()
	}
	admitAll()
	for range 2 {
		admitted := visitors
		for range 3 {
			if len(admitted) > 0 {
				s.logf("    %s", s.access.mutate(random, visitors))
				admitted = s.checkLockouts(admitted)
			}
		}
		// This also ends the logins that a pooler retries for visitors that have left; see "Poolers and the endpoint" in
		// examples/guides/known-issues.md.
		admitAll()
	}
	s.access = nil
	s.applyWithApproval()
	s.query("DROP DATABASE IF EXISTS visited WITH (FORCE)")
}

// applyWithApproval rolls out the desired spec with any approval that it needs, and reports whether a commit needed one.
func (s *soak) applyWithApproval() (approved bool) {
	s.publishSpec()
	s.await("the spec is applied", func() error {
		command := s.applyCommand()
		if s.git == nil {
			return s.run(command...)
		}
		head := s.git.Git("rev-parse", "HEAD")
		approved = s.run("source", "approve", head, "--auto-approve") == nil || approved
		return commandError(command, s.CtlFor(5*time.Second, command...))
	})
	s.AwaitConverged()
	return approved
}

// checkLockouts plans the desired spec while visitors are connected, applies it, and compares their next login with the
// plan. It returns the visitors that are still admitted.
func (s *soak) checkLockouts(visitors []visitor) (admitted []visitor) {
	effects := s.planWith(visitors)
	approved := s.applyWithApproval()
	// Poolers would continue to use the connections that they have.
	s.query("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename LIKE 'visitor%'")
	for _, v := range visitors {
		names := func(verb string) bool {
			return slices.ContainsFunc(effects, func(text string) bool { return strings.HasPrefix(text, verb+v.role+" from ") })
		}
		certain, possible := names("locks out "), names("may lock out ")
		logIn := func() error {
			_, err := queryValue(s.visitorConfig(v), 3*time.Second, "SELECT 1")
			return err
		}
		// A lockout lasts. The retries cover a pooler that has yet to load its settings, and a stalled host.
		var err error
		switch {
		case certain:
			err = s.eventually("lockouts", func() error {
				if logIn() == nil {
					return errors.New("it can log in")
				}
				return nil
			})
		case !possible:
			err = s.eventually("lockouts", logIn)
			admitted = append(admitted, v)
		}
		mayLockOut := certain || possible
		if s.git != nil && mayLockOut && !approved {
			err = errors.New("the commit needed no approval")
		}
		s.logf("      %s: certain %t, possible %t", v.role, certain, possible)
		if err != nil {
			s.report("lockouts", fmt.Errorf("%s: %w; the plan had the effects %q", v.role, err, effects))
		}
	}
	return admitted
}

// planWith returns the texts of the effects of the desired spec while visitors are connected.
func (s *soak) planWith(visitors []visitor) (effects []string) {
	for _, v := range visitors {
		var conn *pgx.Conn
		s.await(v.role+" is connected", func() (err error) {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			conn, err = pgx.ConnectConfig(ctx, s.visitorConfig(v))
			return err
		})
		defer closeNow(conn.PgConn())
	}
	s.writeSpec()
	var plan planner.Plan
	s.must(json.Unmarshal([]byte(s.CtlOK("plan", s.ApplyFile(""), "-o", "json")), &plan))
	for _, e := range plan.Effects {
		effects = append(effects, e.Text)
	}
	return effects
}

// visitorConfig returns the configuration of a visitor, which either requires TLS or does not use it.
func (s *soak) visitorConfig(v visitor) *pgx.ConnConfig {
	config := s.Superuser()
	if v.pooled {
		config = s.applicationConfig()
	}
	config.User = v.role
	config.Database = "visited"
	if v.tls {
		config.TLSConfig = &tls.Config{InsecureSkipVerify: true}
		for _, fallback := range config.Fallbacks {
			fallback.TLSConfig = config.TLSConfig
		}
	}
	return config
}
