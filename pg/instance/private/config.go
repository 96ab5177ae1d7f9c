package private

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// DefaultBuffers is the shared_buffers that WriteConfig selects.
const DefaultBuffers = 128 * pg.MB

// WriteConfig writes settings to the configuration file at path, and the authentication files next to it. It returns
// the settings for the server's command line, which select these files and isolate the server. They take precedence
// over settings and over postgresql.auto.conf. WriteConfig returns an error if a file cannot be written.
//
// The files are not flushed, so they must be written before each start.
func WriteConfig(as sysuser.User, path string, settings map[string]string) (overrides map[string]string, err error) {
	hba := filepath.Join(filepath.Dir(path), "private_hba.conf")
	ident := filepath.Join(filepath.Dir(path), "private_ident.conf")
	overrides = map[string]string{
		"config_file": path, "hba_file": hba, "ident_file": ident,
		"ssl": "off", "synchronous_standby_names": "", "logging_collector": "off",
		"shared_buffers": DefaultBuffers.String(), "huge_pages": "off", "superuser_reserved_connections": "0",
		// No background activity: no jobs of extensions, no subscriptions.
		"max_worker_processes": "0", "max_logical_replication_workers": "0", "autovacuum": "off",
	}
	return overrides, as.Do(func() error {
		return errors.Join(
			os.WriteFile(path, []byte(pg.RenderConf("written by ramd for a private server", settings)), 0o600),
			// trust is safe, because any user who can reach the socket can also read the data files.
			os.WriteFile(hba, []byte("local all all trust\n"), 0o600),
			os.WriteFile(ident, nil, 0o600),
		)
	})
}
