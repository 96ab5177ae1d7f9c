package pg

// The names of the files for client authentication.
const (
	HBAFile   = "pg_hba.conf"
	IdentFile = "pg_ident.conf"
)

// ConfigError is a line of a configuration file that a running server rejects. A reload ignores such a parameter, or the
// whole of HBAFile or IdentFile, and only logs that.
type ConfigError struct {
	// File is the name of the file, without its directory. Line counts from 1.
	File string
	Line int
	// Parameter is the lower-case name of the parameter that the line sets; empty in HBAFile and IdentFile.
	Parameter string
	// Message is PostgreSQL's error message.
	Message string
}
