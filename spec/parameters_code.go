package spec

import (
	"path"
	"slices"
	"strings"
)

// libraryParameters make PostgreSQL load libraries. A value without a slash refers to a library in PostgreSQL's
// installation.
var libraryParameters = []string{
	"archive_library", "dynamic_library_path", "extension_control_path", "jit_provider",
	"local_preload_libraries", "oauth_validator_libraries", "output_plugin_libraries", "session_preload_libraries",
	"shared_preload_libraries",
}

// CodeExecution describes how a parameter lets the spec's author run arbitrary code as PostgreSQL's user, or write files
// outside PostgreSQL's directories. It returns "" if it does not. The name is case-insensitive.
func CodeExecution(name, value string) string {
	name = strings.ToLower(name)
	isCommandOfExtension := strings.Contains(name, ".") && strings.HasSuffix(name, "command")
	switch {
	case value == "":
	case name == "ssl_passphrase_command", name == "archive_command", isCommandOfExtension:
		return "PostgreSQL runs this command on the hosts"
	case slices.Contains(libraryParameters, name) && strings.Contains(value, "/"):
		return "PostgreSQL loads a library from this path into its processes"
	case name == "log_directory" && path.IsAbs(value) && !strings.HasPrefix(path.Clean(value), "/var/log/"):
		return "PostgreSQL writes its log outside of its data directory and /var/log"
	}
	return ""
}

// warnCodeExecution warns of a parameter for which CodeExecution has a description. It is allowed, but the operator
// should review it.
func warnCodeExecution(p *problems, at, name, value string) {
	if description := CodeExecution(name, value); description != "" {
		p.warnf(at, "apply the spec only if you trust its author", "%s", description)
	}
}
