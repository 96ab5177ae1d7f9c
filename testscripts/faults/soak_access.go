package faults

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// visitor is a client with its own role, whose access the step access changes. The other clients keep theirs.
type visitor struct {
	role string
	tls  bool
	// port is that of its pooler, or zero if it connects directly.
	port int
}

// accessRules is the part of the spec that decides what visitors can do.
type accessRules struct {
	// hba are the lines for visitors. A line that rejects them follows.
	hba    []string
	tlsOff bool
	// roles has the content of each visitor's role block, apart from its parameters.
	roles map[string]string
	// parameters has one of visitorSettings for some visitors, by role.
	parameters map[string]visitorSetting
	// connect is the role that has the privilege CONNECT on the visitors' database.
	connect string
	// hidesTables revokes SELECT from the visitors' group.
	hidesTables bool
	// pooler is the content of the pooler block.
	pooler string
}

// visitorSetting is a parameter with a value as SHOW prints it.
type visitorSetting struct{ name, value, byDefault string }

// visitorSettings has parameters that a pooler remembers, and one that it does not.
var visitorSettings = []visitorSetting{
	{"search_path", "elsewhere, public", `"$user", public`},
	{"default_transaction_read_only", "on", "off"},
	{"statement_timeout", "47s", "0"},
}

const (
	visitorsLine = "host visited +visitors 10.77.0.0/16 scram-sha-256"
	visitorsRole = "login = true\nmember_of = [\"visitors\"]\n"
	withReadPort = "read_port = 6433\n"
)

// visitors returns one client for each way to connect.
func (s *soak) visitors() []visitor {
	all := []visitor{{role: "visitor_plain"}, {role: "visitor_tls", tls: true}}
	if s.layout.has("pooler") {
		all = append(all, visitor{role: "visitor_pooled", port: 6432}, visitor{role: "visitor_pooled_tls", port: 6432, tls: true},
			visitor{role: "visitor_reader", port: 6433})
	}
	return all
}

// openAccess returns the rules that admit every visitor.
func openAccess(visitors []visitor) *accessRules {
	rules := &accessRules{
		hba: []string{visitorsLine}, roles: map[string]string{}, parameters: map[string]visitorSetting{},
		connect: "visitors", pooler: withReadPort,
	}
	for _, v := range visitors {
		rules.roles[v.role] = visitorsRole
	}
	return rules
}

// mutate makes one random change, which may or may not affect a visitor, and describes it.
func (r *accessRules) mutate(random *rand.Rand, visitors []visitor) string {
	pick := func(from ...string) string { return oneOf(random.Uint64(), from...) }
	role := oneOf(random.Uint64(), visitors...).role
	switch random.IntN(12) {
	case 0, 1:
		r.hba[len(r.hba)-1] = fmt.Sprintf("%s %s +visitors %s scram-sha-256", pick("host", "hostssl", "hostnossl"),
			pick("all", "all", "visited", "visted"), pick("10.77.0.0/16", "10.77.0.0/16", "10.78.0.0/16", "all", "samenet"))
	case 2:
		line := fmt.Sprintf("%s all %s %s %s", pick("host", "hostssl", "hostnossl"), role, pick("all", "all", "10.78.0.0/16"),
			pick("reject", "md5", "trust"))
		r.hba = slices.Insert(r.hba, 0, line)
	case 3:
		r.tlsOff = !r.tlsOff
		return fmt.Sprintf("TLS off: %t", r.tlsOff)
	case 4, 5:
		r.roles[role] = pick("member_of = [\"visitors\"]\n", "login = true\n", visitorsRole+"inherit = false\n",
			visitorsRole+"connection_limit = 0\n", visitorsRole+"connection_limit = 50\n",
			visitorsRole+"valid_until = \"2001-01-01T00:00:00Z\"\n", visitorsRole+"valid_until = \"2099-01-01T00:00:00Z\"\n")
		return fmt.Sprintf("role %s: %q", role, r.roles[role])
	case 6:
		r.roles[role] = fmt.Sprintf("login = true\nmember_of = [\"visitors\", %q]\n", pick(visitorPowers...))
		return fmt.Sprintf("role %s: %q", role, r.roles[role])
	case 7, 8:
		for _, v := range visitors {
			r.parameters[v.role] = oneOf(random.Uint64(), visitorSettings...)
		}
		delete(r.parameters, role)
		return fmt.Sprintf("parameters %v", r.parameters)
	case 9:
		r.hidesTables = !r.hidesTables
		return fmt.Sprintf("SELECT revoked: %t", r.hidesTables)
	case 10:
		r.pooler = pick("", withReadPort+"max_client_conn = 500\n", withReadPort+"pool_size = 15\n")
		return fmt.Sprintf("pooler %q", r.pooler)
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
	spec.Cluster = strings.Replace(spec.Cluster, "pooler {\n", "pooler {\n"+s.access.pooler, 1)
	s.firstHBA = slices.Clone(s.access.hba)
	grantees := []string{"public", "visitors"}
	spec.Cluster += "role \"visitors\" {\n}\n"
	for _, v := range s.visitors() {
		s.firstHBA = append(s.firstHBA, fmt.Sprintf("host all %s all reject", v.role))
		block := s.access.roles[v.role]
		if p, isSet := s.access.parameters[v.role]; isSet {
			block += fmt.Sprintf("parameters = { %s = %q }\n", p.name, p.value)
		}
		spec.Cluster += fmt.Sprintf("role %q {\n%s}\n", v.role, block)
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
	privileges := `["select"]`
	if s.access.hidesTables {
		privileges = "[]"
	}
	spec.Cluster += "grant {\nrole = \"visitors\"\non = \"tables\"\nschema = \"public\"\nprivileges = " + privileges + "\n}\n}\n"
}

// changeAccess makes random changes to pg_hba.conf, TLS, roles, privileges, parameters and the pooler, and then reverts
// them. After each, every visitor logs in again, and tries its privileges and settings. The result must differ from the
// previous one exactly as the plan has stated.
func (s *soak) changeAccess(_ string, pick uint64) {
	s.settle()
	s.round.locksOut = true
	visitors := s.visitors()
	for _, v := range visitors {
		s.query(fmt.Sprintf("DROP ROLE IF EXISTS %[1]s; CREATE ROLE %[1]s LOGIN PASSWORD 'secret'", v.role))
	}
	random := rand.New(rand.NewPCG(pick, 0x616363))
	s.access = openAccess(visitors)
	s.applyWithApproval()
	owner := s.Superuser()
	owner.Database = "visited"
	s.await("the visitors have a table", func() error {
		_, err := queryValue(owner, cluster.Timeout, "CREATE TABLE IF NOT EXISTS public.notes (); GRANT SELECT ON public.notes TO visitors")
		return err
	})
	visits := map[visitor]visit{}
	for _, v := range visitors {
		visits[v] = visit{admitted: true, reads: true}
	}
	for range 2 {
		for range 3 {
			s.logf("    %s", s.access.mutate(random, visitors))
			s.checkAccess(visits)
		}
		// This also ends the logins that a pooler retries for visitors that have left; see "Poolers" in
		// examples/guides/reference/clients.md.
		s.logf("    all are admitted")
		s.access = openAccess(visitors)
		s.checkAccess(visits)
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

// visitorPowers are roles that a visitor may be able to assume, from the weaker to the stronger.
var visitorPowers = []string{"pg_read_server_files", "postgres"}

// visit is what a visitor can do. The zero value is that of one that cannot log in.
type visit struct {
	admitted, reads bool
	// power is the position in visitorPowers, from 1, of the strongest role that it can assume; zero for none.
	power int
}

// checkAccess plans the desired spec while the admitted visitors are connected, applies it, and compares their next
// visits with the plan. visits has the previous ones, and receives the new ones.
func (s *soak) checkAccess(visits map[visitor]visit) {
	connected := slices.DeleteFunc(s.visitors(), func(v visitor) bool { return !visits[v].admitted })
	plan := accessPlan(s.planWith(connected))
	approved := s.applyWithApproval()
	report := func(v visitor, err error) {
		if err != nil {
			s.report("lockouts", fmt.Errorf("%s: %w; the plan had the effects %+v", v.role, err, plan.Effects))
		}
	}
	// The poolers still have their connections, which must not keep the previous settings.
	for _, v := range connected {
		if !plan.names("locks out ", v) && !plan.names("may lock out ", v) {
			report(v, s.eventually("lockouts", func() error { return s.checkSettings(v) }))
		}
	}
	// Those connections would hide a lockout by the server.
	s.await("the visitors' sessions end", func() error { return s.onDataNodes(s.endVisits) })
	for _, v := range s.visitors() {
		before := visits[v]
		// The retries cover a pooler that has yet to load its settings, a standby that lags, and a stalled host.
		report(v, s.eventually("lockouts", func() error {
			after, err := s.visit(v)
			visits[v] = after
			if mismatch := plan.compare(v, before, after); mismatch != nil {
				return errors.Join(mismatch, err)
			}
			if after.admitted {
				return err
			}
			return nil
		}))
		after := visits[v]
		s.logf("      %s: %+v", v.role, after)
		isHarmed := before.admitted && (!after.admitted || before.reads && !after.reads || after.power > before.power)
		if s.git != nil && isHarmed && !approved {
			report(v, errors.New("the commit needed no approval"))
		}
	}
}

// endVisits ends the sessions of visitors on a node.
func (s *soak) endVisits(node string) error {
	config := s.Superuser()
	config.Host = s.Host(node)
	config.Fallbacks = nil
	config.ValidateConnect = nil
	_, err := queryValue(config, cluster.Timeout,
		"SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename LIKE 'visitor%'")
	return err
}

// visitTimeout limits a visitor's login and query. A pooler may keep a client waiting that the server rejects.
const visitTimeout = 5 * time.Second

// checkSettings compares the settings of a new session with the spec.
func (s *soak) checkSettings(v visitor) error {
	for _, setting := range visitorSettings {
		want := setting.byDefault
		if s.access.parameters[v.role] == setting {
			want = setting.value
		}
		got, err := queryValue(s.visitorConfig(v), visitTimeout, "SHOW "+setting.name)
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("%s is %s, and the spec has %s", setting.name, got, want)
		}
	}
	return nil
}

// visit logs in as a visitor, and tries its privileges. It returns the error of the login, or an unexpected one of a
// later statement.
func (s *soak) visit(v visitor) (result visit, err error) {
	if _, err := queryValue(s.visitorConfig(v), visitTimeout, "SELECT 1"); err != nil {
		return visit{}, err
	}
	isPermitted := func(sql string) bool {
		const insufficientPrivilege = "42501"
		_, failure := queryValue(s.visitorConfig(v), visitTimeout, sql)
		denial, isServerError := errors.AsType[*pgconn.PgError](failure)
		isDenied := isServerError && denial.Code == insufficientPrivilege
		if failure != nil && !isDenied {
			err = failure
		}
		return failure == nil
	}
	result.admitted = true
	result.reads = isPermitted("TABLE public.notes")
	for i, role := range visitorPowers {
		if isPermitted(fmt.Sprintf("SELECT set_config('role', '%s', true)", role)) {
			result.power = i + 1
		}
	}
	return result, err
}

// accessPlan is a plan whose statements about visitors are checked.
type accessPlan planner.Plan

// states reports whether the text of an effect has a prefix and a later part.
func (p accessPlan) states(prefix, part string) bool {
	return slices.ContainsFunc(p.Effects, func(e planner.Effect) bool {
		rest, hasPrefix := strings.CutPrefix(e.Text, prefix)
		return hasPrefix && strings.Contains(rest, part)
	})
}

// names reports whether an effect on logins, which begins with a verb, names a visitor with its route.
func (p accessPlan) names(verb string, v visitor) bool {
	return slices.ContainsFunc(p.Effects, func(e planner.Effect) bool {
		isPooled := strings.Contains(e.Text, " through the ")
		return strings.HasPrefix(e.Text, verb+v.role+" from ") && isPooled == (v.port != 0)
	})
}

// grants reports whether the plan has a statement that grants anything to one of the roles.
func (p accessPlan) grants(roles ...string) bool {
	for _, step := range p.Steps {
		for _, statement := range step.SQL {
			concerns := func(role string) bool { return strings.Contains(statement.SQL, strconv.Quote(role)) }
			gives := strings.HasPrefix(statement.SQL, "GRANT ") || strings.Contains(statement.SQL, " INHERIT")
			if gives && slices.ContainsFunc(roles, concerns) {
				return true
			}
		}
	}
	return false
}

// compare returns an error if the difference between two visits is not the one that the plan states.
func (p accessPlan) compare(v visitor, before, after visit) error {
	locksOut, admits := p.names("locks out ", v), p.names("admits ", v)
	switch {
	case locksOut && after.admitted:
		return errors.New("it can log in")
	case admits && !after.admitted:
		return errors.New("it still cannot log in")
	case before.admitted && !after.admitted && !locksOut && !p.names("may lock out ", v):
		return errors.New("it is locked out")
	case !before.admitted && after.admitted && !admits && !p.names("may admit ", v):
		return errors.New("it can log in again")
	case !before.admitted || !after.admitted:
		return nil
	}
	role := "role " + v.role
	gainsPower := p.states("lets "+role+" become a superuser", "") || p.states("gives "+role+" the powers of ", "")
	leaves := func(group string) bool { return p.states("revokes or restricts the membership of "+role+" in ", group) }
	losesSelect := leaves("visitors") || p.states("revokes select on the tables in visited.public from visitors", "")
	// The role postgres owns the table.
	owns := func(v visit) bool { return v.power == len(visitorPowers) }
	switch {
	case gainsPower != (after.power > before.power):
		return fmt.Errorf("its power changes from %d to %d", before.power, after.power)
	case after.power < before.power && !leaves(visitorPowers[before.power-1]):
		return errors.New("it loses a power")
	case losesSelect && after.reads && !owns(after):
		return errors.New("it can still read")
	case before.reads && !after.reads && !losesSelect && !leaves("postgres"):
		return errors.New("it can no longer read")
	case !before.reads && after.reads && !p.grants("visitors", v.role):
		return errors.New("it can read again")
	}
	return nil
}

// planWith returns the plan for the desired spec while visitors are connected.
func (s *soak) planWith(visitors []visitor) (plan planner.Plan) {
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
	s.must(json.Unmarshal([]byte(s.CtlOK("plan", s.ApplyFile(""), "-o", "json")), &plan))
	return plan
}

// visitorConfig returns the configuration of a visitor, which either requires TLS or does not use it.
func (s *soak) visitorConfig(v visitor) *pgx.ConnConfig {
	config := s.Superuser()
	// A visitor's transactions may be read-only.
	config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	if v.port != 0 {
		config = s.applicationConfig()
		config.ValidateConnect = nil
		config.Port = uint16(v.port)
		for _, fallback := range config.Fallbacks {
			fallback.Port = config.Port
		}
	}
	config.User = v.role
	config.Password = "secret"
	config.Database = "visited"
	if v.tls {
		config.TLSConfig = &tls.Config{InsecureSkipVerify: true}
		for _, fallback := range config.Fallbacks {
			fallback.TLSConfig = config.TLSConfig
		}
	}
	return config
}
