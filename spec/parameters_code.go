package spec

import (
	"path"
	"slices"
	"strings"
)

// libraryParameters make PostgreSQL load libraries. A value without a slash names one that is installed with it.
var libraryParameters = []string{
	"archive_library", "dynamic_library_path", "extension_control_path", "jit_provider",
	"local_preload_libraries", "session_preload_libraries", "shared_preload_libraries",
}

// markCode warns of parameters that let whoever wrote the spec run programs of their choice as PostgreSQL's user, or write
// files in places that are not PostgreSQL's. They are allowed, but whoever applies the spec should know.
func markCode(p *problems, at, name, value string) {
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
