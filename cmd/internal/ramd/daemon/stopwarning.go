package daemon

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// stopWarningFile passes a warning to ramd stop, because the API has closed when the result of a shutdown is known. Each
// start fills it with spaces, so that it can be written when the disk is full.
const stopWarningFile = "stop-warning"

// setStopWarning replaces the result of StopWarning. It truncates a long text.
func (d *Daemon) setStopWarning(text string) {
	text = text[:min(len(text), runningSize)]
	if err := writeInPlace(filepath.Join(d.dataDir, stopWarningFile), []byte(text)); err != nil {
		d.log.Warn().Err(err).Msg("ramd stop may be unable to report unarchived WAL; check this log after a stop")
	}
}

// StopWarning returns the warning of the ramd that has last stopped on a data directory, or "" if there is none.
func StopWarning(dataDir string) (string, error) {
	text, err := os.ReadFile(filepath.Join(dataDir, stopWarningFile))
	if errors.Is(err, fs.ErrNotExist) { // ram 0.2 does not write the file
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}
