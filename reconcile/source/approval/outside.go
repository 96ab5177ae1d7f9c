package approval

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// use is the way in which ram or PostgreSQL acts on a reference. Except for readsLocally, it is also the text of an
// effect that needs approval. It has no value, because that may be sensitive.
type use string

const (
	// readsLocally needs no approval of its own: nothing leaves the cluster, and only installed software runs.
	readsLocally use = ""
	connects     use = "connects to a new address"
	sendsSecret  use = "sends another secret to a server"
	logsIn       use = "changes the login to an external server"
	runs         use = "runs new code on the hosts"
)

// reference is a value that names something outside the spec: a file, an address or a program.
type reference struct {
	// object is named as in plans, such as "notify chat".
	object    string
	attribute string
	use       use
}

// Withheld is a spec without the references that the current revision lacks.
type Withheld struct {
	// Spec is what the hosts may check before an approval. It can be invalid, and must not be applied.
	Spec *spec.Cluster

	references []reference
}

// Withhold removes the new references from next. It removes nothing if current is nil, because an administrator has
// chosen the first spec by starting ramd.
//
// standIn is an encrypted password that no role has. It replaces the content of a new password_file, so that the plan
// shows a change of the password.
//
// The lines of hba and ident, session parameters and extensions stay in Withheld.Spec. The checks on the hosts do not
// act on them, but a trial start does.
func Withhold(current, next *spec.Cluster, standIn string) Withheld {
	w := Withheld{Spec: new(*next)}
	if current == nil {
		return w
	}
	w.postgres(current)
	w.authentication(current)
	w.nodes(current)
	w.source(current)
	w.routes(current)
	w.repositories(current)
	w.receivers(current)
	w.roles(current, standIn)
	w.databases(current)
	return w
}

// Relevant returns the result of checking w.Spec on a node, without the parts that describe a replaced value.
func (w Withheld) Relevant(node string, check state.HostCheck) state.HostCheck {
	isReplaced := func(f state.HostFinding) bool {
		return slices.ContainsFunc(w.references, func(r reference) bool { return r.object == f.Object })
	}
	check.Findings = slices.DeleteFunc(slices.Clone(check.Findings), isReplaced)
	check.Warnings = slices.DeleteFunc(slices.Clone(check.Warnings), isReplaced)
	if slices.Contains(w.references, reference{"node " + node, "data_dir", readsLocally}) {
		check.DataDir = ""
		check.Data = pg.DataDirectory{}
		check.FreeSpace = 0
	}
	return check
}

// effects returns the references that need approval, as for Effects.
func (w Withheld) effects() (effects []string) {
	for _, r := range w.references {
		if r.use != readsLocally {
			effects = append(effects, fmt.Sprintf("%s (%s: %s)", r.use, r.object, r.attribute))
		}
	}
	return effects
}

// note records a reference if isNew is set, and returns isNew.
func (w *Withheld) note(isNew bool, object, attribute string, u use) bool {
	r := reference{object, attribute, u}
	if isNew && !slices.Contains(w.references, r) {
		w.references = append(w.references, r)
	}
	return isNew
}

// restore records a reference if *value is new, and then replaces it with the current value. It reports whether it did.
func (w *Withheld) restore(value *string, current, object, attribute string, u use) bool {
	if !w.note(*value != "" && *value != current, object, attribute, u) {
		return false
	}
	*value = current
	return true
}

func isNewCommand(command, current []string) bool {
	return len(command) > 0 && !slices.Equal(command, current)
}

// find returns the first block that matches, or the zero value.
func find[T any](blocks []T, matches func(T) bool) (block T) {
	if i := slices.IndexFunc(blocks, matches); i >= 0 {
		return blocks[i]
	}
	return block
}

// orZero returns a copy of the block, or its zero value if it is omitted.
func orZero[T any](block *T) (value T) {
	if block != nil {
		value = *block
	}
	return value
}

func (w *Withheld) postgres(current *spec.Cluster) {
	is, was := &w.Spec.Postgres, current.Postgres
	if w.restore(&is.BinDir, was.BinDir, "postgres", "bin_dir", runs) {
		is.Version = was.Version // the binaries determine it
	}
	w.restore(&is.User, was.User, "postgres", "user", readsLocally)
	w.restore(&is.WALDir, was.WALDir, "postgres", "wal_dir", readsLocally)
	w.restore(&is.TLSCAFile, was.TLSCAFile, "postgres", "tls_ca_file", readsLocally)
	is.Parameters = w.serverParameters("postgres", is.Parameters, was.Parameters)
	for _, library := range w.Spec.PreloadedLibraries() {
		w.note(!slices.Contains(current.PreloadedLibraries(), library), "postgres", "extension.preload", readsLocally)
	}
}

// authentication notes the new lines of pg_hba.conf and pg_ident.conf.
func (w *Withheld) authentication(current *spec.Cluster) {
	is, was := w.Spec.Postgres, current.Postgres
	var verifiers []string
	for _, line := range was.HBA {
		verifiers = append(verifiers, pg.ExternalVerifier(line, was.Version))
	}
	for _, line := range is.HBA {
		verifier := pg.ExternalVerifier(line, is.Version)
		// PostgreSQL sends the passwords of its clients there.
		w.note(verifier != "" && !slices.Contains(verifiers, verifier), "postgres", "hba", connects)
		w.note(!slices.Contains(was.HBA, line), "postgres", "hba", readsLocally)
	}
	w.note(!slices.Equal(is.Ident, was.Ident), "postgres", "ident", readsLocally)
}

// serverParameters returns parameters without the new values that are text. Any of them may name something, above all
// those of extensions, whose meaning is unknown.
func (w *Withheld) serverParameters(object string, parameters, current map[string]string) map[string]string {
	w.codeParameters(object, parameters, current)
	kept := maps.Clone(parameters)
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		setting, isKnown := pg.LookupSetting(name, w.Spec.Postgres.Version)
		isText := !isKnown || setting.Custom || setting.Type == pg.SettingString
		if w.note(isText && parameters[name] != current[name], object, "parameters."+name, readsLocally) {
			delete(kept, name)
		}
	}
	return kept
}

// codeParameters notes the new values with which the spec's author could run code.
func (w *Withheld) codeParameters(object string, parameters, current map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		value := parameters[name]
		w.note(value != current[name] && spec.CodeExecution(name, value) != "", object, "parameters."+name, runs)
	}
}

// nodes withholds the paths and addresses of nodes. An address needs no approval, because a host receives nothing
// unless it has the cluster key.
func (w *Withheld) nodes(current *spec.Cluster) {
	w.Spec.Nodes = slices.Clone(w.Spec.Nodes)
	for i := range w.Spec.Nodes {
		is := &w.Spec.Nodes[i]
		was, _ := current.Node(is.Name)
		object := "node " + is.Name
		w.restore(&is.Host, was.Host, object, "host", readsLocally)
		w.restore(&is.DataDir, was.DataDir, object, "data_dir", readsLocally)
		w.restore(&is.WALDir, was.WALDir, object, "wal_dir", readsLocally)
		is.Parameters = w.serverParameters(object, is.Parameters, was.Parameters)
	}
	// A new node has no earlier address.
	w.Spec.Nodes = slices.DeleteFunc(w.Spec.Nodes, func(n spec.Node) bool { return n.Host == "" })
}

func (w *Withheld) source(current *spec.Cluster) {
	is, was := orZero(w.Spec.Source), orZero(current.Source)
	before := len(w.references)
	w.restore(&is.URL, was.URL, "source", "url", connects)
	w.restore(&is.TokenFile, was.TokenFile, "source", "token_file", sendsSecret)
	w.restore(&is.SSHKeyFile, was.SSHKeyFile, "source", "ssh_key_file", logsIn)
	w.restore(&is.KnownHostsFile, was.KnownHostsFile, "source", "known_hosts_file", logsIn)
	w.restore(&is.CAFile, was.CAFile, "source", "ca_file", logsIn)
	w.restore(&is.WebhookSecretFile, was.WebhookSecretFile, "source", "webhook_secret_file", readsLocally)
	if len(w.references) > before {
		w.Spec.Source = current.Source
	}
}

// routes withholds the references of the api, pooler and endpoint blocks.
func (w *Withheld) routes(current *spec.Cluster) {
	api, currentAPI := orZero(w.Spec.API), orZero(current.API)
	newCertificate := w.restore(&api.TLSCertFile, currentAPI.TLSCertFile, "api", "tls_cert_file", readsLocally)
	newKey := w.restore(&api.TLSKeyFile, currentAPI.TLSKeyFile, "api", "tls_key_file", readsLocally)
	if newCertificate || newKey {
		w.Spec.API = &api
	}

	hook, currentHook := orZero(orZero(w.Spec.Pooler).Hook), orZero(orZero(current.Pooler).Hook)
	newHold := w.note(isNewCommand(hook.Hold, currentHook.Hold), "pooler", "hook.hold", runs)
	newResume := w.note(isNewCommand(hook.Resume, currentHook.Resume), "pooler", "hook.resume", runs)
	if newHold || newResume {
		w.Spec.Pooler = current.Pooler
	}

	endpoint, currentEndpoint := orZero(w.Spec.Endpoint), orZero(current.Endpoint)
	before := len(w.references)
	w.note(isNewCommand(endpoint.Command, currentEndpoint.Command), "endpoint", "command", runs)
	// A check probes the local network for a new address.
	w.note(endpoint.Address != currentEndpoint.Address, "endpoint", "address", readsLocally)
	w.note(!maps.Equal(endpoint.SiteAddresses, currentEndpoint.SiteAddresses), "endpoint", "site_addresses", readsLocally)
	if len(w.references) > before {
		w.Spec.Endpoint = current.Endpoint
	}
}

func (w *Withheld) repositories(current *spec.Cluster) {
	w.Spec.Repositories = slices.DeleteFunc(slices.Clone(w.Spec.Repositories), func(is spec.Repository) bool {
		was := find(current.Repositories, func(r spec.Repository) bool { return r.Name == is.Name })
		object := "repository " + is.Name
		// An object store receives the data, and requests that are signed with the host's credentials.
		urlUse := connects
		if strings.HasPrefix(is.URL, "file:") {
			urlUse = readsLocally
		}
		keyFile := orZero(is.Encryption).KeyFile
		newURL := w.restore(&is.URL, was.URL, object, "url", urlUse)
		newKey := w.restore(&keyFile, orZero(was.Encryption).KeyFile, object, "encryption.key_file", readsLocally)
		return newURL || newKey
	})
}

func (w *Withheld) receivers(current *spec.Cluster) {
	w.Spec.Notify = slices.DeleteFunc(slices.Clone(w.Spec.Notify), func(is spec.Notify) bool {
		was := find(current.Notify, func(n spec.Notify) bool { return n.Name == is.Name })
		object := "notify " + is.Name
		before := len(w.references)
		w.restore(&is.URL, was.URL, object, "url", connects)
		w.restore(&is.URLFile, was.URLFile, object, "url_file", connects)
		w.restore(&is.TokenFile, was.TokenFile, object, "token_file", sendsSecret)
		w.note(isNewCommand(is.Command, was.Command), object, "command", runs)
		return len(w.references) > before
	})
}

func (w *Withheld) roles(current *spec.Cluster, standIn string) {
	w.Spec.Roles = slices.Clone(w.Spec.Roles)
	for i := range w.Spec.Roles {
		is := &w.Spec.Roles[i]
		was := find(current.Roles, func(r spec.Role) bool { return r.Name == is.Name })
		if was.Name == "" {
			was = find(current.Roles, func(r spec.Role) bool { return r.Name == is.RenamedFrom })
		}
		object := "role " + is.Name
		w.codeParameters(object, is.Parameters, was.Parameters)
		if w.restore(&is.PasswordFile, was.PasswordFile, object, "password_file", readsLocally) {
			is.PasswordFile = ""
			is.Password = standIn
		}
	}
}

func (w *Withheld) databases(current *spec.Cluster) {
	for _, is := range w.Spec.Databases {
		was := find(current.Databases, func(db spec.Database) bool { return db.Name == is.Name })
		object := "database " + is.Name
		w.codeParameters(object, is.Parameters, was.Parameters)
		for _, settings := range is.RoleSettings {
			earlier := find(was.RoleSettings, func(s spec.RoleSettings) bool { return s.Name == settings.Name })
			w.codeParameters(object, settings.Parameters, earlier.Parameters)
		}
	}
}
