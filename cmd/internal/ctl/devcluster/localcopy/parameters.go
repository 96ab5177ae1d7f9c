package localcopy

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/spec"
)

// Scope is the parameters attribute of one block.
type Scope struct {
	// Object names the block as plans do. For a role_settings block, it names the database.
	Object string
	// Attribute is the path of the attribute within that block.
	Attribute string
	// Path is the beginning of the spec.Value.Path of a server's parameters, and is empty for those of sessions.
	Path string
	// Parameters is the map in the spec, which may be nil.
	Parameters map[string]string
}

// Scopes returns the parameters attributes of all blocks.
func Scopes(c *spec.Cluster) []Scope {
	scopes := []Scope{{"postgres", "parameters", spec.ParametersPath, c.Postgres.Parameters}}
	for _, n := range c.Nodes {
		scopes = append(scopes, Scope{"node " + n.Name, "parameters", "node." + n.Name + ".parameters.", n.Parameters})
	}
	for _, r := range c.Roles {
		scopes = append(scopes, Scope{"role " + r.Name, "parameters", "", r.Parameters})
	}
	for _, db := range c.Databases {
		object := "database " + db.Name
		scopes = append(scopes, Scope{object, "parameters", "", db.Parameters})
		for _, settings := range db.RoleSettings {
			scopes = append(scopes, Scope{object, "role_settings." + settings.Name + ".parameters", "", settings.Parameters})
		}
	}
	return scopes
}

// LibraryLists are the parameters that list libraries to preload.
var LibraryLists = []string{"shared_preload_libraries", "session_preload_libraries", "local_preload_libraries"}

// keptText are PostgreSQL's own text parameters that name nothing outside the server and its installation. The copy
// omits all others, so a parameter of a future version is safe without a rule.
var keptText = strings.Fields(`
	application_name backtrace_functions client_encoding createrole_self_grant datestyle debug_io_direct
	default_table_access_method default_text_search_config lc_messages lc_monetary lc_numeric lc_time log_connections
	log_destination log_line_prefix log_min_messages log_timezone restrict_nonsystem_relation_kind search_path
	ssl_ciphers ssl_ecdh_curve ssl_groups ssl_tls13_ciphers timezone timezone_abbreviations wal_consistency_checking`)

// hostDependent are the other parameters that the copy omits. They depend on the host, or on omitted text parameters.
var hostDependent = []string{"archive_mode", "bonjour", "huge_pages", "huge_page_size", "port"}

// targets are the parameters with which PostgreSQL writes or listens outside its own directories and address.
// spec.CodeExecution covers the commands.
var targets = []string{
	"archive_library", "listen_addresses", "log_directory", "stats_temp_directory", "unix_socket_directories",
}

// maxParameterMemory is PostgreSQL's default for shared_buffers, and the limit for each amount of memory.
const maxParameterMemory = 128 * pg.MB

var (
	// memoryName matches the parameters that allocate memory, as opposed to estimates and sizes of files.
	memoryName = regexp.MustCompile(`_(buffers|mem|memory)$`)
	// outsideName matches the parameters of extensions whose names suggest an address, a file or a command.
	outsideName = regexp.MustCompile(
		`[._](host|hosts|hostname|server|servers|addr|address|endpoint|url|uri|dsn|conninfo|bucket|port|` +
			`dir|directory|file|filename|path|command)$`)
	// plainItem matches a keyword, a name, or a number with its unit. It matches no path, URL, qualified host name, IP
	// address or connection string, and no code such as that of plperl.on_init.
	plainItem = regexp.MustCompile(`^\s*([\w-]*|"[\w-]*"|[+-]?\d*\.?\d+([eE][+-]?\d+)?\s*[A-Za-z]*)\s*$`)
)

func (b *builder) replaceParameters() {
	for _, scope := range Scopes(b.Spec) {
		for _, name := range slices.Sorted(maps.Keys(scope.Parameters)) {
			b.replaceParameter(scope, name)
		}
	}
	for _, db := range b.Spec.Databases {
		for i := range db.Extensions {
			e := &db.Extensions[i]
			b.replaceLibrary("extension "+db.Name+"."+e.Name, "preload", &e.Preload)
		}
	}
	for i := range b.Spec.Slots {
		slot := &b.Spec.Slots[i]
		b.replaceLibrary("slot "+slot.Name, "plugin", &slot.Plugin)
	}
}

// replaceLibrary applies withoutDirectory to an attribute.
func (b *builder) replaceLibrary(object, attribute string, library *string) {
	if installed := withoutDirectory(*library); installed != *library {
		*library = installed
		b.record(object, attribute, installed)
	}
}

func (b *builder) replaceParameter(scope Scope, written string) {
	name := strings.ToLower(written)
	value := scope.Parameters[written]
	attribute := scope.Attribute + "." + written
	isSecret := slices.Contains(b.Spec.Sensitive, scope.Path+name) || spec.LooksSecret(name, value)
	local, isKept := localValue(name, value, b.Spec.Postgres.Version)
	if isKept && !isSecret {
		if local != value {
			scope.Parameters[written] = local
			b.record(scope.Object, attribute, local)
		}
		return
	}
	delete(scope.Parameters, written)
	// The meaning of an extension's parameter is unknown, so it counts as a target.
	isOfExtension := strings.Contains(name, ".")
	if isOfExtension || slices.Contains(targets, name) || spec.CodeExecution(name, value) != "" {
		b.recordTarget(scope.Object, attribute, Omitted)
		return
	}
	b.record(scope.Object, attribute, Omitted)
}

// localValue returns the value that a parameter has in the copy, or false if the copy omits it. name is in lower case.
func localValue(name, value string, major int) (string, bool) {
	setting, isKnown := pg.LookupSetting(name, major)
	switch {
	case !isKnown || setting.Custom:
		isTimeZone := strings.HasSuffix(name, "timezone")
		isPlain := isPlainList(value) && !outsideName.MatchString(name)
		return value, isTimeZone || isPlain
	case slices.Contains(hostDependent, name):
		return "", false
	// "on" needs the omitted certificate. Without the parameter, ramd enables TLS with its own.
	case name == "ssl":
		return value, setting.Normalize(value) == "off"
	case slices.Contains(LibraryLists, name):
		return withoutDirectories(value), true
	case setting.Type == pg.SettingString:
		return value, slices.Contains(keptText, name)
	case memoryName.MatchString(name):
		size, err := pg.ParseBytes(setting.Normalize(value))
		if err == nil && size > maxParameterMemory {
			return maxParameterMemory.String(), true
		}
	}
	return value, true
}

// isPlainList reports whether each comma-separated item of a value matches plainItem.
func isPlainList(value string) bool {
	return !slices.ContainsFunc(strings.Split(value, ","), func(item string) bool { return !plainItem.MatchString(item) })
}

// withoutDirectories applies withoutDirectory to a list. It keeps the spelling of a list that needs no change.
func withoutDirectories(list string) string {
	var items []string
	for _, item := range pg.SplitList(list) {
		items = append(items, withoutDirectory(item))
	}
	if slices.Equal(items, pg.SplitList(list)) {
		return list
	}
	return pg.JoinList(items)
}

// withoutDirectory returns the name by which a library is looked up in PostgreSQL's installation.
func withoutDirectory(library string) string {
	if !strings.Contains(library, "/") {
		return library
	}
	// With "..", a path that begins in the installation can end anywhere.
	if rest, found := strings.CutPrefix(library, "$libdir/"); found && filepath.IsLocal(rest) {
		return library
	}
	return spec.LibraryName(library)
}

// localClients is the first line of the copy's hba. The original's networks admit no client of this machine.
const localClients = "host all all 127.0.0.0/8 scram-sha-256"

// externalMethods are the authentication methods that need another server, or files that the copy omits.
var externalMethods = []string{"cert", "gss", "ident", "ldap", "oauth", "pam", "radius"}

// replaceHBA admits local clients. It keeps the original's lines if possible, so that PostgreSQL checks them.
func (b *builder) replaceHBA() {
	p := &b.Spec.Postgres
	b.record("postgres", "hba", fmt.Sprintf("begins with %q", localClients))
	p.HBA = append([]string{localClients}, b.keptLines(spec.HBAValue, p.HBA, needsOutside)...)
	p.Ident = b.keptLines(spec.IdentValue, p.Ident, func(string) bool { return false })
}

// keptLines returns the lines of the attribute hba or ident that are neither secret nor selected by isOmitted.
func (b *builder) keptLines(attribute string, lines []string, isOmitted func(line string) bool) (kept []string) {
	for i, line := range lines {
		element := fmt.Sprintf("%s[%d]", attribute, i)
		isSecret := slices.Contains(b.Spec.Sensitive, "postgres."+element) || spec.LooksSecret(attribute, line)
		if isSecret || isOmitted(line) {
			b.record("postgres", element, Omitted)
			continue
		}
		kept = append(kept, line)
	}
	return kept
}

// needsOutside reports whether a line of hba has one of the externalMethods, or verifies certificates of clients.
func needsOutside(line string) bool {
	words := strings.Fields(strings.ReplaceAll(hba.WithoutComment(line), `"`, ""))
	// The type, the database and the user precede the method.
	for _, word := range words[min(3, len(words)):] {
		if slices.Contains(externalMethods, word) || strings.HasPrefix(word, "clientcert=") {
			return true
		}
	}
	return false
}
