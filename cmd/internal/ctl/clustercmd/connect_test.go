package clustercmd

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

func TestDSNListsAllDataNodes(t *testing.T) {
	cases := map[string]struct {
		args    []string
		version int
		want    string
	}{
		"read-write":                 {nil, 15, "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&target_session_attrs=read-write&tcp_user_timeout=60000\n"},
		"read-only":                  {[]string{"--read-only"}, 15, "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&target_session_attrs=prefer-standby&tcp_user_timeout=60000\n"},
		"read-only on PostgreSQL 13": {[]string{"--read-only"}, 13, "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&target_session_attrs=any&tcp_user_timeout=60000\n"},
		"through poolers":            {[]string{"--pooled"}, 15, "postgresql://10.0.0.12:6432,10.0.0.11:6432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=60000\n"},
		"read-only through poolers":  {[]string{"--pooled", "--read-only"}, 15, "postgresql://10.0.0.12:6433,10.0.0.11:6433/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=60000\n"},
		"for small statements": {
			[]string{"--pooled", "--workload", "short"},
			15,
			"postgresql://10.0.0.12:6432,10.0.0.11:6432/postgres?connect_timeout=2&keepalives_count=3&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=4000\n",
		},
		"for bulk work": {
			[]string{"--pooled", "--workload", "bulk", "--driver", "psycopg"},
			15,
			"postgresql://10.0.0.12:6432,10.0.0.11:6432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1\n",
		},
		"for JDBC": {
			[]string{"--driver", "JDBC", "--user", "a&b"},
			15,
			"jdbc:postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connectTimeout=2&targetServerType=primary&tcpKeepAlive=true&user=a%26b\n",
		},
		"for lib/pq through poolers": {
			[]string{"--driver", "lib/pq", "--pooled"},
			15,
			"host=10.0.0.12,10.0.0.11 port=6432,6432 dbname=postgres binary_parameters=yes connect_timeout=2 load_balance_hosts=random sslmode=prefer\n",
		},
		"for postgres.js, read-only on PostgreSQL 13": {
			[]string{"--driver", "postgres.js", "--read-only"},
			13,
			"postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connect_timeout=2&keep_alive=1\n",
		},
		"valid for libpq 15 although the servers are newer": {
			[]string{"--pooled"},
			16,
			"postgresql://10.0.0.12:6432,10.0.0.11:6432/postgres?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=60000\n",
		},
		"for JDBC through poolers": {
			[]string{"--driver", "jdbc", "--pooled"},
			15,
			"jdbc:postgresql://10.0.0.12:6432,10.0.0.11:6432/postgres?connectTimeout=2&loadBalanceHosts=true&prepareThreshold=0&tcpKeepAlive=true\n",
		},
		"as a given user": {
			[]string{"--user", "a b", "--dbname", "orders"},
			15,
			"postgresql://a%20b@10.0.0.11:5432,10.0.0.12:5432/orders?connect_timeout=2&keepalives_count=60&keepalives_idle=1&keepalives_interval=1&target_session_attrs=read-write&tcp_user_timeout=60000\n",
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, s := newCluster(t), ctltest.Spec()
				s.Postgres.Version = c.version
				pooler := spec.NewPooler()
				pooler.ReadPort = 6433
				s.Pooler = &pooler
				f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
				got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"dsn"}, c.args...)...)
				if got.Code != 0 || got.Stdout != c.want {
					t.Errorf("%+v\nwant %s", got, c.want)
				}
			})
		})
	}
}

func TestDSNWarnsOfADatabaseThatTheSpecDoesNotCreate(t *testing.T) {
	f, s := newCluster(t), ctltest.Spec()
	s.Databases = []spec.Database{{Name: "orders"}, {Name: "dropped", Ensure: spec.Absent}}
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	for name, warns := range map[string]bool{"orders": false, "postgres": false, "order": true, "dropped": true} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "dsn", "--dbname", name)
		if got.Code != 0 || !strings.Contains(got.Stdout, "/"+name+"?") || strings.Contains(got.Stderr, "may not exist") != warns {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestDSNWarnsOfAWorkloadThatTheDriverIgnores(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec()})
	for flags, warns := range map[string]bool{
		"--driver jdbc --workload short": true, "--driver pgx --workload bulk": true, "--driver jdbc": false,
		"--driver psycopg --workload short": false, "--workload bulk": false,
	} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields("dsn "+flags)...)
		if got.Code != 0 || strings.Contains(got.Stderr, "has no effect") != warns {
			t.Errorf("%s: %+v", flags, got)
		}
	}
}

func TestDSNWarnsOfASuperuserAtThePoolers(t *testing.T) {
	f, s := newCluster(t), ctltest.Spec()
	s.Pooler = new(spec.NewPooler())
	s.Roles = []spec.Role{{Name: "app"}, {Name: "dba", Superuser: true}}
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	for flags, warns := range map[string]bool{
		"--pooled --user postgres": true, "--pooled --user dba": true, "--pooled --user app": false, "--user dba": false,
	} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields("dsn "+flags)...)
		if got.Code != 0 || strings.Contains(got.Stderr, "reject superusers") != warns {
			t.Errorf("%s: %+v", flags, got)
		}
	}
}

func TestDSNDefaultsToTheOnlyDatabaseOfTheRole(t *testing.T) {
	f, s := newCluster(t), ctltest.Spec()
	s.Databases = []spec.Database{
		{Name: "invoices", Owner: "billing"},
		{Name: "dropped", Owner: "billing", Ensure: spec.Absent},
		{Name: "orders", Owner: "app"},
		{Name: "stock", Owner: "app"},
		{Name: "unowned"},
	}
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	for flags, want := range map[string]string{
		"--user billing": "invoices", "--user billing --dbname postgres": "postgres",
		"--user app": "postgres", "--user reader": "postgres", "": "postgres",
	} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields("dsn "+flags)...)
		if got.Code != 0 || !strings.Contains(got.Stdout, "/"+want+"?") {
			t.Errorf("%s: %+v, want database %s", flags, got, want)
		}
	}
}

func TestDSNRefersAFrameworkToItsGuide(t *testing.T) {
	got := ctltest.Operator{Cluster: newCluster(t)}.Run(t.Context(), "dsn", "--driver", "django")
	if got.Code != 2 || !strings.Contains(got.Stderr, "examples/guides/frameworks.md") {
		t.Errorf("%+v", got)
	}
}

func TestDSNSpreadsDirectReaders(t *testing.T) {
	const random = "load_balance_hosts=random"
	for _, c := range []struct {
		rule   string
		third  func(*spec.Node)
		driver string
		option string
		want   bool
	}{
		{"lib/pq chooses a standby at random", func(*spec.Node) {}, "lib/pq", random, true},
		{"so does JDBC", func(*spec.Node) {}, "jdbc", "loadBalanceHosts=true", true},
		{"a delayed standby gets no share", func(n *spec.Node) { n.Delay = spec.Duration(time.Hour) }, "lib/pq", random, false},
		{"nor does another site", func(n *spec.Node) { n.Site = "far" }, "lib/pq", random, false},
	} {
		f, s := newCluster(t), ctltest.Spec()
		s.Postgres.Version, s.Endpoint = 16, &spec.Endpoint{Address: "10.0.0.10"}
		third := spec.NewNode("third", 9)
		third.Host = "10.0.0.19"
		c.third(&third)
		s.Nodes = append(s.Nodes, third)
		f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "dsn", "--read-only", "--driver", c.driver)
		if got.Code != 0 || strings.Contains(got.Stdout, c.option) != c.want {
			t.Errorf("%s: %+v", c.rule, got)
		}
	}
}

func TestDSNUsesTheEndpoint(t *testing.T) {
	address, named := &spec.Endpoint{Address: "fd00::10"}, &spec.Endpoint{Names: []string{"db.example.org", "db"}, Address: "10.0.0.10"}
	for _, c := range []struct {
		endpoint *spec.Endpoint
		pooler   *spec.Pooler
		args     []string
		want     string
	}{
		{address, nil, nil, "//[fd00::10]:5432/"},
		{address, nil, []string{"--driver", "jdbc"}, "//[fd00::10]:5432/"},
		{named, nil, []string{"--driver", "node-postgres"}, "//db.example.org:5432/"},
		{named, nil, []string{"--driver", "lib/pq"}, "host=db.example.org port=5432 "},
		{named, nil, []string{"--nodes"}, "//10.0.0.11:5432,10.0.0.12:5432/"},
		{named, nil, []string{"--read-only"}, "//10.0.0.11:5432,10.0.0.12:5432/"},
		{named, new(spec.NewPooler()), []string{"--pooled"}, "//db.example.org:6432/postgres?connect_timeout=5&"},
		{named, new(spec.NewPooler()), nil, "//10.0.0.11:5432,10.0.0.12:5432/"}, // the holder may be a standby
	} {
		f, s := newCluster(t), ctltest.Spec()
		s.Endpoint, s.Pooler = c.endpoint, c.pooler
		f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"dsn"}, c.args...)...)
		if got.Code != 0 || !strings.Contains(got.Stdout, c.want) {
			t.Errorf("%q: %+v\nwant %s", c.args, got, c.want)
		}
		if slices.Contains(c.args, "--driver") && !strings.Contains(got.Stderr, "this driver can wait") {
			t.Errorf("%q: there is no advice on timeouts: %+v", c.args, got)
		}
	}
}

// The example for HAProxy listens on PostgreSQL's port, so the endpoint of a load balancer has nothing on the poolers' port.
func TestDSNWarnsIfRamDoesNotRouteAPooledEndpoint(t *testing.T) {
	names := []string{"db.example.org"}
	for name, c := range map[string]struct {
		endpoint spec.Endpoint
		args     []string
		warns    bool
	}{
		"only names":          {spec.Endpoint{Names: names}, nil, true},
		"only names, --nodes": {spec.Endpoint{Names: names}, []string{"--nodes"}, false},
		"an address":          {spec.Endpoint{Names: names, Address: "10.0.0.10"}, nil, false},
		"a command":           {spec.Endpoint{Names: names, Command: []string{"/bin/move"}}, nil, false},
	} {
		f, s := newCluster(t), ctltest.Spec()
		s.Endpoint, s.Pooler = &c.endpoint, new(spec.NewPooler())
		f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"dsn", "--pooled"}, c.args...)...)
		warns := strings.Contains(got.Stderr, "db.example.org must lead to a pooler on port 6432")
		if got.Code != 0 || warns != c.warns {
			t.Errorf("%s: got %+v, want a warning: %t", name, got, c.warns)
		}
	}
}

// An endpoint without a pooler leads only to the primary, so it is no remedy here.
func TestDSNOfAStandbyForNodePostgresDoesNotAskForAnEndpoint(t *testing.T) {
	f, s := newCluster(t), ctltest.Spec()
	s.Endpoint = &spec.Endpoint{Address: "10.0.0.10"}
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "dsn", "--driver", "node-postgres", "--read-only")
	if !strings.Contains(got.Stderr, "cannot find a standby: add --pooled") {
		t.Errorf("got %+v, want an error that recommends a pooler", got)
	}
}

// See findings/knex-timeout-loses-later-writes.sh.
func TestDSNWarnsOfTheQueryTimeoutOfNodePostgres(t *testing.T) {
	f, s := newCluster(t), ctltest.Spec()
	s.Endpoint = &spec.Endpoint{Address: "10.0.0.10"}
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "dsn", "--driver", "node-postgres")
	for _, want := range []string{"keepAliveInitialDelayMillis", "release(true)", "Do not use query_timeout with Knex"} {
		if !strings.Contains(got.Stderr, want) {
			t.Errorf("the advice lacks %q: %+v", want, got)
		}
	}
}

func TestApplicationsAreSpreadOverThePoolers(t *testing.T) {
	first := map[string]bool{}
	for _, application := range []string{"app@orders", "app@billing", "report@orders", "shop@shop", "wiki@wiki"} {
		hosts := spreadHosts([]string{"a", "b", "c"}, application)
		if first[hosts[0]] = true; !slices.Equal(slices.Sorted(slices.Values(hosts)), []string{"a", "b", "c"}) {
			t.Errorf("%s gets the hosts %q", application, hosts)
		}
	}
	if diff := cmp.Diff(map[string]bool{"b": true, "c": true}, first); diff != "" {
		t.Errorf("first hosts (-want +got):\n%s", diff)
	}
}

func TestDSNLimitsTheWaitForALostHostOrNamesTheSetting(t *testing.T) {
	for name, format := range drivers {
		s, err := format(destination{hosts: []string{"a"}, ports: []int{5432}, workload: workloads["general"]})
		limited := strings.Contains(s.text, "tcp_user_timeout") && strings.Contains(s.text, "keepalives_idle")
		if err != nil || limited == strings.Contains(strings.Join(s.notes, ""), "If a host is lost") {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}
}

func TestPooledDSNRequiresAPooler(t *testing.T) {
	pooler := spec.NewPooler()
	for _, c := range []struct {
		pooler *spec.Pooler
		args   []string
		advice string
	}{
		{nil, []string{"--pooled"}, "add the block pooler {}"},
		{nil, []string{"--pooled", "--read-only"}, "add the block pooler {}"},
		{&pooler, []string{"--pooled", "--read-only"}, "add read_port to the pooler block"},
	} {
		f, s := newCluster(t), ctltest.Spec()
		s.Pooler = c.pooler
		f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"dsn"}, c.args...)...)
		if got.Code != 1 || !strings.Contains(got.Stderr, c.advice) {
			t.Errorf("%q with pooler %v: %+v", c.args, c.pooler, got)
		}
	}
}

func TestPsqlGetsThePasswordOnlyInItsEnvironment(t *testing.T) {
	bin := t.TempDir()
	if err := testenv.WriteProgram(filepath.Join(bin, "psql"), []byte("#!/bin/sh\n")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin)
	cases := map[string]struct {
		args    []string
		argv    []string
		environ []string
	}{
		"on the primary": {
			[]string{"psql", "--", "-c", "select 1"},
			[]string{"psql", "-c", "select 1"},
			[]string{"PGHOST=10.0.0.11,10.0.0.12", "PGPORT=5432,5432", "PGTARGETSESSIONATTRS=read-write"},
		},
		"on a node": {
			[]string{"psql", "--node", "b", "--dbname", "orders"},
			[]string{"psql"},
			[]string{"PGHOST=10.0.0.12", "PGPORT=5432", "PGTARGETSESSIONATTRS=any", "PGDATABASE=orders"},
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := newCluster(t)
			f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec()})
			f.Always("GET /credentials", api.Credentials{User: "postgres", Password: "s3cret word"})
			var argv, environ []string
			o := ctltest.Operator{Cluster: f, Env: map[string]string{"PGHOST": "elsewhere", "PGSERVICE": "other", "HOME": "/home/ann"}}
			o.Exec = func(path string, a, e []string) error {
				argv, environ = a, e
				if path != filepath.Join(bin, "psql") {
					t.Errorf("runs %s", path)
				}
				return nil
			}
			if got := o.Run(t.Context(), c.args...); got.Code != 0 {
				t.Fatalf("%+v", got)
			}
			if diff := cmp.Diff(c.argv, argv); diff != "" {
				t.Error(diff)
			}
			for _, want := range append(c.environ, "PGPASSWORD=s3cret word", "PGUSER=postgres", "HOME=/home/ann") {
				if !slices.Contains(environ, want) {
					t.Errorf("no %s in %q", want, environ)
				}
			}
			for _, pair := range environ {
				if pair == "PGHOST=elsewhere" || strings.HasPrefix(pair, "PGSERVICE=") || strings.HasPrefix(pair, "RAM_TOKEN=") {
					t.Errorf("%s is passed to psql", pair)
				}
			}
		})
	}
}

func TestPsqlRejectsWitnessesAndUnknownNodes(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec()})
	for _, node := range []string{"w", "z"} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "psql", "--node", node)
		if got.Code != 2 || f.Made("GET /credentials") != 0 {
			t.Errorf("node %s: %+v", node, got)
		}
	}
}

func TestPsqlThatCannotRunIsAnError(t *testing.T) {
	bin := t.TempDir()
	if err := testenv.WriteProgram(filepath.Join(bin, "psql"), nil); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin)
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec()})
	f.Always("GET /credentials", api.Credentials{User: "postgres", Password: "s3cret"})
	o := ctltest.Operator{Cluster: f, Exec: func(string, []string, []string) error { return errors.New("exec format error") }}
	if got := o.Run(t.Context(), "psql"); got.Code != 1 || !strings.Contains(got.Stderr, "exec format error") || strings.Contains(got.Stderr, "s3cret") {
		t.Errorf("%+v", got)
	}
}

func TestClientsVerifyServerCertificates(t *testing.T) {
	const ca = "the certificate\n"
	bin := t.TempDir()
	if err := testenv.WriteProgram(filepath.Join(bin, "psql"), nil); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin)
	for _, c := range []struct {
		rule string
		// beside is the content of ca.crt beside the token, if any. sent is the certificate in the response.
		beside, sent string
		postgres     func(*spec.Postgres)
		noTLS        bool
		// wantFile is the beginning of the string's sslrootcert. psql must use it too, if it exists.
		wantFile, wantWarning string
	}{
		{rule: "saves the cluster's certificate", sent: ca, wantFile: "/.config/ram/"},
		{rule: "prefers the same one beside the token", beside: ca, sent: ca, wantFile: "/ca.crt"},
		{rule: "does not trust another one beside the token", beside: ca + "another", sent: ca, wantFile: "/.config/ram/"},
		{rule: "uses the file beside the token with an older ramd", beside: ca, wantFile: "/ca.crt"},
		{rule: "names the missing file with an older ramd", wantFile: "/ca.crt", wantWarning: "Copy ca.crt"},
		{
			rule: "names the missing file of the spec", beside: ca, wantFile: "/no-such.crt", wantWarning: "Copy that file",
			postgres: func(p *spec.Postgres) { p.TLSCAFile = "/no-such.crt" },
		},
		{rule: "warns while the servers lack certificates", beside: ca, noTLS: true, wantWarning: "no certificate yet"},
		{
			rule: "warns if ramd does not manage TLS", beside: ca, noTLS: true, wantWarning: "Set tls_ca_file",
			postgres: func(p *spec.Postgres) { p.Parameters = map[string]string{"ssl": "on"} },
		},
		{rule: "is silent if TLS is off", beside: ca, noTLS: true, postgres: func(p *spec.Postgres) { p.TLS = spec.TLSOff }},
	} {
		t.Run(c.rule, func(t *testing.T) {
			home := t.TempDir()
			for name, text := range map[string]string{"admin.token": ctltest.Token, "ca.crt": c.beside} {
				if text == "" {
					continue
				}
				if err := os.WriteFile(filepath.Join(home, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			f := newCluster(t)
			s := ctltest.Spec()
			if c.postgres != nil {
				c.postgres(&s.Postgres)
			}
			f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s, TLS: !c.noTLS, CA: c.sent})
			f.Always("GET /credentials", api.Credentials{User: "postgres", Password: "s3cret"})
			var environ []string
			o := ctltest.Operator{
				Cluster: f, Exec: func(_ string, _, e []string) error { environ = e; return nil },
				Env: map[string]string{
					"HOME": home, "RAM_TOKEN": filepath.Join(home, "admin.token"), "PGSSLMODE": "disable", "PGSSLROOTCERT": "mine",
				},
			}
			got := o.Run(t.Context(), "dsn", "--driver", "pgx")
			uri, err := url.Parse(strings.Replace(strings.TrimSpace(got.Stdout), "10.0.0.11:5432,", "", 1))
			if got.Code != 0 || err != nil {
				t.Fatalf("%+v, %v", got, err)
			}
			file := uri.Query().Get("sslrootcert")
			if verifies := uri.Query().Get("sslmode") == "verify-full"; verifies == c.noTLS {
				t.Errorf("wrong sslmode: %+v", got)
			}
			if !strings.HasPrefix(strings.TrimPrefix(file, home), c.wantFile) {
				t.Errorf("got the file %s, want %s", file, c.wantFile)
			}
			if warns := strings.Contains(got.Stderr, "verify"); warns != (c.wantWarning != "") || !strings.Contains(got.Stderr, c.wantWarning) {
				t.Errorf("got %q, want the warning %q", got.Stderr, c.wantWarning)
			}

			wantEnviron := []string{"PGSSLMODE=disable", "PGSSLROOTCERT=mine"}
			wantPsqlWarning := !c.noTLS && c.wantWarning != ""
			if !c.noTLS && c.wantWarning == "" {
				wantEnviron = []string{"PGSSLMODE=verify-full", "PGSSLROOTCERT=" + file}
				if text, err := os.ReadFile(file); string(text) != ca {
					t.Errorf("%s has %q, %v", file, text, err)
				}
			}
			if got := o.Run(t.Context(), "psql"); got.Code != 0 || strings.Contains(got.Stderr, "does not verify") != wantPsqlWarning {
				t.Fatalf("%+v", got)
			}
			for _, pair := range wantEnviron {
				if !slices.Contains(environ, pair) {
					t.Errorf("no %s in %q", pair, environ)
				}
			}
		})
	}
}

func TestDSNFailsIfTheCertificateCannotBeSaved(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec(), TLS: true, CA: "the certificate"})
	for _, home := range []string{"", os.DevNull} {
		got := ctltest.Operator{Cluster: f, Env: map[string]string{"HOME": home}}.Run(t.Context(), "dsn")
		if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, "XDG_CONFIG_HOME") {
			t.Errorf("with HOME=%s: %+v", home, got)
		}
	}
}
