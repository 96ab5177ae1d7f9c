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
	"local_preload_libraries", "output_plugin_libraries", "session_preload_libraries", "shared_preload_libraries",
}

// warnCodeExecution warns about parameters that let the spec's author run arbitrary code as PostgreSQL's user, or write
// files outside PostgreSQL's directories. They are allowed, but the operator should review them. name must be in lower
// case.
func warnCodeExecution(p *problems, at, name, value string) {
	const detail = "apply the spec only if you trust its author"
	switch {
	case value == "":
	case name == "ssl_passphrase_command", name == "archive_command":
		p.warnf(at, detail, "PostgreSQL runs this command on the hosts")
	case slices.Contains(libraryParameters, name) && strings.Contains(value, "/"):
		p.warnf(at, detail, "PostgreSQL loads a library from this path into its processes")
	case name == "log_directory" && path.IsAbs(value) && !strings.HasPrefix(path.Clean(value), "/var/log/"):
		p.warnf(at, detail, "PostgreSQL writes its log outside of its data directory and /var/log")
	}
}
