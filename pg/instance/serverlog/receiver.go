package serverlog

import (
	"regexp"
	"slices"
	"strings"
)

// receiverError matches the start of the English messages with which a WAL receiver exits.
var receiverError = regexp.MustCompile(`^(?:streaming replication receiver \\?"+[^"]*"+ )?could not connect to the primary server|` +
	`^could not (?:start WAL streaming|receive data from WAL stream|send data to WAL stream|load library .*libpqwalreceiver|` +
	`receive (?:database system identifier|timeline history file)|(?:create|write to) (?:WAL|log) segment)|` +
	`^database system identifier differs|^highest timeline \d+ of the primary is behind|^terminating walreceiver due to timeout`)

// maxReasonBytes limits the result of ReceiverError.
const maxReasonBytes = 400

// ReceiverError returns the first line of the last error of a WAL receiver in the lines of a log, or an empty string. Only
// the severity FATAL counts, which database users cannot raise.
func ReceiverError(lines []string) string {
	for _, line := range slices.Backward(lines) {
		m := messageStart.FindStringSubmatchIndex(line)
		if m == nil || line[0] == '\t' { // a tab begins the continuation of a message
			continue
		}
		severity := line[m[2]:m[3]]
		text := messageAt(line, m[1])
		if severity != "FATAL" || !receiverError.MatchString(text) {
			continue
		}
		return strings.ToValidUTF8(text[:min(len(text), maxReasonBytes)], "")
	}
	return ""
}

// messageAt returns the first line of the message that begins at an offset, which is the end of a match of messageStart.
func messageAt(line string, offset int) string {
	text := line[offset:]
	if line[offset-1] == '"' { // csvlog or jsonlog
		text = quotedText.FindString(text)
		text, _, _ = strings.Cut(strings.NewReplacer(`""`, `"`, `\"`, `"`).Replace(text), `\n`)
	}
	return text
}

// quotedText matches the content of a CSV or JSON string, after its opening quote.
var quotedText = regexp.MustCompile(`^(?:\\.|""|[^"])*`)
