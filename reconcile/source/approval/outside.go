package approval

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// reference is a value that names something outside the spec: a file, an address or a program.
type reference struct {
	// object is named as in plans, such as "notify chat".
	object    string
	attribute string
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
	w.nodes(current)
	w.source(current)
	w.routes(current)
	w.repositories(current)
	w.receivers(current)
	w.roles(current, standIn)
	return w
}

// Relevant returns the result of checking w.Spec on a node, without the parts that describe a replaced value.
func (w Withheld) Relevant(node string, check state.HostCheck) state.HostCheck {
	isReplaced := func(f state.HostFinding) bool {
		return slices.ContainsFunc(w.references, func(r reference) bool { return r.object == f.Object })
	}
	check.Findings = slices.DeleteFunc(slices.Clone(check.Findings), isReplaced)
	check.Warnings = slices.DeleteFunc(slices.Clone(check.Warnings), isReplaced)
	if slices.Contains(w.references, reference{"node " + node, "data_dir"}) {
		check.DataDir = ""
		check.Data = pg.DataDirectory{}
		check.FreeSpace = 0
	}
	return check
}

// note records a reference if isNew is set, and returns isNew.
func (w *Withheld) note(isNew bool, object, attribute string) bool {
	r := reference{object, attribute}
	if isNew && !slices.Contains(w.references, r) {
		w.references = append(w.references, r)
	}
	return isNew
}

// restore records a reference if *value is new, and then replaces it with the current value. It reports whether it did.
func (w *Withheld) restore(value *string, current, object, attribute string) bool {
	if !w.note(*value != "" && *value != current, object, attribute) {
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
	if w.restore(&is.BinDir, was.BinDir, "postgres", "bin_dir") {
		is.Version = was.Version // the binaries determine it
	}
	w.restore(&is.User, was.User, "postgres", "user")
	w.restore(&is.WALDir, was.WALDir, "postgres", "wal_dir")
	w.restore(&is.TLSCAFile, was.TLSCAFile, "postgres", "tls_ca_file")
	is.Parameters = w.serverParameters("postgres", is.Parameters, was.Parameters)
}

// serverParameters returns parameters without the new values that are text. Any of them may name something, above all
// those of extensions, whose meaning is unknown.
func (w *Withheld) serverParameters(object string, parameters, current map[string]string) map[string]string {
	kept := maps.Clone(parameters)
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		setting, isKnown := pg.LookupSetting(name, w.Spec.Postgres.Version)
		isText := !isKnown || setting.Custom || setting.Type == pg.SettingString
		if w.note(isText && parameters[name] != current[name], object, "parameters."+name) {
			delete(kept, name)
		}
	}
	return kept
}

// nodes withholds the paths and addresses of nodes.
func (w *Withheld) nodes(current *spec.Cluster) {
	w.Spec.Nodes = slices.Clone(w.Spec.Nodes)
	for i := range w.Spec.Nodes {
		is := &w.Spec.Nodes[i]
		was, _ := current.Node(is.Name)
		object := "node " + is.Name
		w.restore(&is.Host, was.Host, object, "host")
		w.restore(&is.DataDir, was.DataDir, object, "data_dir")
		w.restore(&is.WALDir, was.WALDir, object, "wal_dir")
		is.Parameters = w.serverParameters(object, is.Parameters, was.Parameters)
	}
	// A new node has no earlier address.
	w.Spec.Nodes = slices.DeleteFunc(w.Spec.Nodes, func(n spec.Node) bool { return n.Host == "" })
}

func (w *Withheld) source(current *spec.Cluster) {
	is, was := orZero(w.Spec.Source), orZero(current.Source)
	before := len(w.references)
	w.restore(&is.URL, was.URL, "source", "url")
	w.restore(&is.TokenFile, was.TokenFile, "source", "token_file")
	w.restore(&is.SSHKeyFile, was.SSHKeyFile, "source", "ssh_key_file")
	w.restore(&is.KnownHostsFile, was.KnownHostsFile, "source", "known_hosts_file")
	w.restore(&is.CAFile, was.CAFile, "source", "ca_file")
	w.restore(&is.WebhookSecretFile, was.WebhookSecretFile, "source", "webhook_secret_file")
	if len(w.references) > before {
		w.Spec.Source = current.Source
	}
}

// routes withholds the references of the api, pooler and endpoint blocks.
func (w *Withheld) routes(current *spec.Cluster) {
	api, currentAPI := orZero(w.Spec.API), orZero(current.API)
	newCertificate := w.restore(&api.TLSCertFile, currentAPI.TLSCertFile, "api", "tls_cert_file")
	newKey := w.restore(&api.TLSKeyFile, currentAPI.TLSKeyFile, "api", "tls_key_file")
	if newCertificate || newKey {
		w.Spec.API = &api
	}

	hook, currentHook := orZero(orZero(w.Spec.Pooler).Hook), orZero(orZero(current.Pooler).Hook)
	newHold := w.note(isNewCommand(hook.Hold, currentHook.Hold), "pooler", "hook.hold")
	newResume := w.note(isNewCommand(hook.Resume, currentHook.Resume), "pooler", "hook.resume")
	if newHold || newResume {
		w.Spec.Pooler = current.Pooler
	}

	endpoint, currentEndpoint := orZero(w.Spec.Endpoint), orZero(current.Endpoint)
	before := len(w.references)
	w.note(isNewCommand(endpoint.Command, currentEndpoint.Command), "endpoint", "command")
	// A check probes the local network for a new address.
	w.note(endpoint.Address != currentEndpoint.Address, "endpoint", "address")
	w.note(!maps.Equal(endpoint.SiteAddresses, currentEndpoint.SiteAddresses), "endpoint", "site_addresses")
	if len(w.references) > before {
		w.Spec.Endpoint = current.Endpoint
	}
}

func (w *Withheld) repositories(current *spec.Cluster) {
	w.Spec.Repositories = slices.DeleteFunc(slices.Clone(w.Spec.Repositories), func(is spec.Repository) bool {
		was := find(current.Repositories, func(r spec.Repository) bool { return r.Name == is.Name })
		object := "repository " + is.Name
		keyFile := orZero(is.Encryption).KeyFile
		newURL := w.restore(&is.URL, was.URL, object, "url")
		newKey := w.restore(&keyFile, orZero(was.Encryption).KeyFile, object, "encryption.key_file")
		return newURL || newKey
	})
}

func (w *Withheld) receivers(current *spec.Cluster) {
	w.Spec.Notify = slices.DeleteFunc(slices.Clone(w.Spec.Notify), func(is spec.Notify) bool {
		was := find(current.Notify, func(n spec.Notify) bool { return n.Name == is.Name })
		object := "notify " + is.Name
		before := len(w.references)
		w.restore(&is.URL, was.URL, object, "url")
		w.restore(&is.URLFile, was.URLFile, object, "url_file")
		w.restore(&is.TokenFile, was.TokenFile, object, "token_file")
		w.note(isNewCommand(is.Command, was.Command), object, "command")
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
		if w.restore(&is.PasswordFile, was.PasswordFile, object, "password_file") {
			is.PasswordFile = ""
			is.Password = standIn
		}
	}
}
