package cluster

import (
	"fmt"
	"strings"
)

// TooMuchMemory is a setting that passes every check, but with which PostgreSQL cannot start.
const TooMuchMemory = `parameters = { shared_buffers = "8000GB" }`

// WithMissingExtension adds an extension that is not installed to the text of a cluster.hcl, so that the check on the
// hosts rejects it. It also returns the file position that the error names.
func WithMissingExtension(text string) (rejected, position string) {
	before, after, _ := strings.Cut(text, "  postgres {")
	rejected = before + "database \"d\" {\nextension \"no_such\" {}\n}\n  postgres {" + after
	return rejected, fmt.Sprintf("cluster.hcl:%d:", strings.Count(before, "\n")+2)
}
