package faults

import (
	"fmt"
	"math/rand/v2"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// sessionSetting is a parameter with two values that are not its default, as SHOW prints them.
type sessionSetting struct{ name, first, second string }

// sessionSettings are kept by PgBouncer in different ways, depending on its version and that of PostgreSQL.
var sessionSettings = []sessionSetting{
	{"search_path", "first", "second"},
	{"default_transaction_read_only", "on", "off"},
	{"timezone", "Asia/Tokyo", "Europe/Oslo"},
	{"statement_timeout", "1h", "2h"},
}

// changeSettings sets a parameter of a role or a database, and changes it twice. As soon as each change is applied, a new client of
// every pooler must have the value.
func (s *soak) changeSettings(_ string, pick uint64) {
	s.settle()
	s.query("DROP ROLE IF EXISTS tuned; CREATE ROLE tuned LOGIN PASSWORD 'secret'")
	random := rand.New(rand.NewPCG(pick, 0x736574))
	setting := oneOf(random.Uint64(), sessionSettings...)
	blocks := oneOf(random.Uint64(),
		"role \"tuned\" {\nlogin = true\n%s\n}\ndatabase \"tuned\" {\n}\n",
		"database \"tuned\" {\n%s\n}\n",
		"role \"tuned\" {\nlogin = true\n}\ndatabase \"tuned\" {\nrole_settings \"tuned\" {\n%s\n}\n}\n")
	for _, value := range []string{setting.first, setting.second, setting.first} {
		s.tuned = fmt.Sprintf(blocks, fmt.Sprintf("parameters = { %s = %q }", setting.name, value))
		s.logf("    %q", s.tuned)
		s.applyWithApproval()
		s.report("settings", s.onDataNodes(func(node string) error { return s.checkPooledSetting(node, setting.name, value) }))
	}
	s.tuned = ""
	s.applyWithApproval()
	s.query("DROP DATABASE IF EXISTS tuned WITH (FORCE)")
}

// checkPooledSetting checks the value that the first successful login to a node's pooler gets.
func (s *soak) checkPooledSetting(node, name, want string) error {
	config := s.applicationConfig()
	config.Host = s.Host(node)
	config.Fallbacks = nil
	config.ValidateConnect = nil
	config.User = "tuned"
	config.Database = "tuned"
	var got string
	err := s.eventually("settings", func() (err error) { // lookups in a new database take a moment
		got, err = queryValue(config, cluster.Timeout, "SHOW "+name)
		return err
	})
	if err == nil && got != want {
		return fmt.Errorf("a new client of its pooler has %s = %q, want %q", name, got, want)
	}
	return err
}
