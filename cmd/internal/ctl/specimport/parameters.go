package specimport

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

// handledSeparately lists the parameters that the spec expresses in other ways, or that only reflect how a server was
// started.
var handledSeparately = []string{
	"port", "cluster_name", "data_directory", "config_file", "hba_file", "ident_file", "external_pid_file", "ssl",
	"primary_conninfo", "primary_slot_name", "synchronous_standby_names", "hot_standby", "listen_addresses", "unix_socket_directories",
}

// addParameters adds the parameters whose values would change if the spec omitted them. A parameter is added if its
// value differs from ram's default or, if ram has no default for it, from PostgreSQL's default.
func (d *draftBuilder) addParameters() {
	d.addAddresses()
	d.addTLS()
	// The primary's values apply to all nodes. A standby's differing values become overrides.
	ramDefaults := make([]map[string]string, len(d.servers))
	for i, n := range d.Spec.Nodes {
		ramDefaults[i] = pgconf.SettingsFor(d.Spec, n)
		pgconf.SetLoginTimeout(ramDefaults[i])
	}
	for _, name := range d.parameterNames() {
		if slices.Contains(handledSeparately, name) {
			continue
		}
		known, _ := pg.LookupSetting(name, d.primary.major)
		common := d.primary.effective(known, name)
		if !known.Equal(common, ramDefault(ramDefaults[0], d.primary, name)) {
			d.addParameter("postgres", &d.Spec.Postgres.Parameters, known, common, d.primary, ramDefaults[0])
		} else {
			common = ramDefault(ramDefaults[0], d.primary, name)
		}
		for i, s := range d.servers[1:] {
			if override := s.effective(known, name); !known.Equal(override, common) {
				n := &d.Spec.Nodes[i+1]
				d.addParameter("node."+n.Name, &n.Parameters, known, override, s, ramDefaults[i+1])
			}
		}
	}
}

func (d *draftBuilder) parameterNames() []string {
	names := map[string]bool{}
	for _, s := range d.servers {
		for name := range s.settings {
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// effective returns the value of a parameter or, if it is unset, PostgreSQL's default. Some defaults depend on the
// machine or on other parameters, and SHOW prints only the computed value.
func (s *server) effective(known pg.Setting, name string) string {
	current := s.settings[name]
	if !current.set && name != "wal_buffers" { // ram would otherwise set wal_buffers
		return known.Normalize(current.defaultValue)
	}
	return current.value
}

// ramDefault returns the value that a parameter has if the spec does not mention it.
func ramDefault(ramDefaults map[string]string, s *server, name string) string {
	if value, set := ramDefaults[strings.ToLower(name)]; set {
		return value
	}
	return s.settings[name].defaultValue
}

// addParameter adds a parameter to a block, with a comment that has the value's source in the files of s, and ram's
// default if that differs. If specs do not allow the parameter, it is recorded as left out instead.
func (d *draftBuilder) addParameter(block string, parameters *map[string]string, known pg.Setting, value string, s *server, ramDefaults map[string]string) {
	at := block + ".parameters." + known.Name
	current := s.settings[known.Name]
	if reason := d.omitReason(known.Name, value); reason != "" {
		if s != d.primary && !current.set {
			return // the standby merely lacks the primary's value, which is already reported
		}
		what := known.Name
		if !spec.LooksSecret(known.Name, value) {
			what += " = " + value
		}
		d.leaveOut(block+".parameters", what, current.source, reason)
		return
	}
	put(parameters, known.Name, value)
	remark := current.source
	if other, set := ramDefaults[strings.ToLower(known.Name)]; set && !known.Equal(other, value) {
		remark = fmt.Sprintf("%s; ram's default is %s", cmp.Or(current.source, "PostgreSQL's default"), other)
	}
	if current.pendingValue != "" && !spec.LooksSecret(known.Name, current.pendingValue) {
		remark += fmt.Sprintf("; a restart would have changed it to %s", current.pendingValue)
	}
	d.after(at, remark)
}

// omitReason returns the reason why a parameter must be omitted from the spec, or "". Validation errors are handled
// later.
func (d *draftBuilder) omitReason(name, value string) string {
	managed, isManaged := d.Spec.ManagedParameter(name)
	switch {
	case isManaged:
		return managed.Reason
	case spec.LooksSecret(name, value):
		return noSecrets
	case name == "stats_temp_directory" && strings.HasPrefix(value, "/var/run/"):
		return "only Debian's pg_ctlcluster creates this directory after a reboot, and PostgreSQL does not start without it"
	}
	return ""
}

const noSecrets = `a spec must not contain secrets; use env("NAME")`

// addAddresses adds the listen addresses and socket directories. ram adds each node's host and its own socket.
func (d *draftBuilder) addAddresses() {
	for i, s := range d.servers {
		n := &d.Spec.Nodes[i]
		addresses := slices.DeleteFunc(pg.SplitList(s.text("listen_addresses")), func(a string) bool { return a == n.Host })
		for name, value := range map[string]string{
			"listen_addresses":        strings.Join(addresses, ", "),
			"unix_socket_directories": s.text("unix_socket_directories"),
		} {
			switch {
			case value == d.Spec.Postgres.Parameters[name]: // same as the shared value, or both are empty
			// The first server is the primary, whose values apply to all nodes.
			case i == 0:
				d.setShared(name, value, s)
			default:
				put(&n.Parameters, name, value)
				d.after("node."+n.Name+".parameters."+name, s.settings[name].source)
			}
		}
	}
}

func (d *draftBuilder) setShared(name, value string, s *server) {
	put(&d.Spec.Postgres.Parameters, name, value)
	d.after("postgres.parameters."+name, cmp.Or(s.settings[name].source, "PostgreSQL's default"))
}

// put sets an entry of a map that may be nil.
func put(m *map[string]string, key, value string) {
	if *m == nil {
		*m = map[string]string{}
	}
	(*m)[key] = value
}

// addTLS preserves the current TLS configuration. ram manages TLS unless the spec has tls = "off" or sets ssl, so
// addTLS writes one of the two.
func (d *draftBuilder) addTLS() {
	ssl := cmp.Or(d.primary.text("ssl"), "off")
	hasCertificate := slices.ContainsFunc(d.servers, func(s *server) bool {
		return s.settings["ssl_cert_file"].set || s.settings["ssl_key_file"].set
	})
	if ssl == "off" && !hasCertificate {
		d.Spec.Postgres.TLS = spec.TLSOff
		d.after("postgres.tls", "unchanged; without this line ram gives the servers certificates")
		return
	}
	d.setShared("ssl", ssl, d.primary)
	d.comments.After["postgres.parameters.ssl"] += "; without ssl and ssl_*_file, ram gives the servers certificates"
}

// addHBA adds the lines of the primary's pg_hba.conf and pg_ident.conf, except those that are invalid or contain a
// secret. It adds a comment for each standby whose rules differ.
func (d *draftBuilder) addHBA() {
	d.Spec.Postgres.HBAFirst = true
	d.after("postgres.hba_first", "unchanged: these rules precede ram's own client rules")
	for _, line := range d.primary.hba {
		if line.unreadable != "" {
			d.leaveOut("postgres.hba", line.text, line.source, line.unreadable)
			continue
		}
		if at := hbaSecret.FindStringIndex(line.text); at != nil {
			d.leaveOut("postgres.hba", line.text[:at[0]]+" ...", line.source,
				`a spec must not contain secrets; write the line with ${env("NAME")}`)
			continue
		}
		at := fmt.Sprintf("postgres.hba[%d]", len(d.Spec.Postgres.HBA))
		d.Spec.Postgres.HBA = append(d.Spec.Postgres.HBA, line.text)
		d.after(at, line.source)
	}
	for i, s := range d.servers[1:] {
		if !slices.EqualFunc(s.hba, d.primary.hba, func(a, b hbaLine) bool { return a.text == b.text }) {
			d.before("postgres.hba", fmt.Sprintf("Node %s has different rules in its pg_hba.conf. "+
				"These are the primary's.", d.Spec.Nodes[i+1].Name))
		}
	}
	for _, line := range d.primary.ident {
		if err := hba.CheckIdent(line.text); err != nil {
			d.leaveOut("postgres.ident", line.text, line.source, err.Error())
			continue
		}
		d.after(fmt.Sprintf("postgres.ident[%d]", len(d.Spec.Postgres.Ident)), line.source)
		d.Spec.Postgres.Ident = append(d.Spec.Postgres.Ident, line.text)
	}
}

// hbaSecret finds the first option of a line that is a secret.
var hbaSecret = regexp.MustCompile(` "?(ldapbindpasswd|radiussecrets?)=`)
