package take

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg"
)

// ErrTornControlFile means that the server sent a control file with a wrong checksum, from which no server can start.
// Another attempt normally succeeds, because the checkpoint that begins a backup rewrites the file.
var ErrTornControlFile = errors.New("the server sent a copy of global/pg_control with a wrong checksum")

// maxControlSize is the size of the control file, PG_CONTROL_FILE_SIZE.
const maxControlSize = 8192

// checkControlFile returns a reader with the same content. It returns ErrTornControlFile if name is the control file and
// its checksum is wrong. A release with pg.DefectTornControlFile sends the file without a lock, and computes the
// manifest's checksum from the bytes that it has sent. A file in an unknown format is not checked.
func checkControlFile(name string, content io.Reader) (io.Reader, error) {
	if name != "global/pg_control" {
		return content, nil
	}
	file, err := io.ReadAll(io.LimitReader(content, maxControlSize))
	if err != nil {
		return nil, err
	}
	if _, err := pg.ParseControlData(file); errors.Is(err, pg.ErrControlDamaged) {
		return nil, fmt.Errorf("%w, probably because it was writing the file; try again, and check the server's storage "+
			"if this recurs", ErrTornControlFile)
	}
	return io.MultiReader(bytes.NewReader(file), content), nil
}
