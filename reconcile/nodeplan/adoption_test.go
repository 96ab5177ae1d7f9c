package nodeplan_test

import "testing"

const promotedOutside = "fail: PostgreSQL is a primary now, but was to be adopted as a standby of node b: ram leaves it untouched. Decide which of the two has the right data, and remove the other node from the spec"

func TestNextActionTowardsAServerThatExists(t *testing.T) {
	checkActions(t, []actionRule{
		{"adopt an existing server", "existing", "outside", "adopt"},
		{"adopt a standby after the primary was adopted", "taken-over-standby", "outside", "adopt"},
		{"do not replace the data of an unadopted standby that was stopped", "taken-over-standby", "outside stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"resume an adoption that was interrupted before the stop", "existing", "unguarded", "stop"},
		{"resume an adoption that was interrupted after the stop", "existing", "unwritten stopped", "write"},
		{"start an adopted server even after an interrupted attempt", "existing", "launched stopped", "start"},
		{"never run initdb where the spec declares existing data", "existing", "absent stopped", "fail: the data directory that bootstrap.existing describes is missing: restore it, or correct data_dir"},
		{"never adopt the data of another cluster", "existing", "outside other-system", "fail: the data directory has the system identifier 8, but the spec expects 7: choose another data_dir, or correct bootstrap.existing"},
		{"adopt only a running server", "existing", "outside stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"wait for a starting server before adopting it", "existing", "outside starting", ""},
		{"report a failed login", "existing", "outside refuses", "fail: ramd cannot log in to the running PostgreSQL: role missing"},
		{"roll back the adoption of a server that did not start", "existing", "did-not-start stopped", "give-back"},
		{"record the rollback once the server runs as before", "existing", "outside did-not-start", "give-back"},
		{"do not restart a server that was stopped after the rollback", "existing", "outside given-back stopped", "fail: PostgreSQL has its previous configuration and is not running: start it as you did before. It did not start with the configuration of the spec: no memory"},
		{"do not retry a rolled-back adoption automatically", "existing", "outside given-back", "fail: PostgreSQL runs as it did before, because it did not start with the configuration of the spec: no memory; correct that, and run ramctrl apply"},
		{"do not write to the data directory of a starting standby", "existing-standby", "outside unwritten starting", ""},
		{"do not stop an unresponsive server", "existing", "outside hung", "fail: PostgreSQL does not respond to ramd, which must log in to adopt it: check its log"},
		{"do not adopt a promoted server as a standby", "existing-standby", "outside writable", promotedOutside},
		{"do not kill an adopted standby that was promoted before the primary was adopted", "existing-standby", "writable", promotedOutside},
		{"do not rewind an adopted standby that was promoted before the primary was adopted", "existing-standby", "writable was-primary stopped", promotedOutside},
		{"do not adopt a standby as the primary", "existing", "outside recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"do not promote a standby that was to be adopted as the primary", "existing", "unguarded recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"stop the primary when a standby is to replace it", "making-way", "outside", "adopt"},
		{"resume an interrupted stop of the replaced primary", "making-way", "unguarded", "stop"},
		{"report that the replaced primary has stopped", "making-way", "unsettled stopped", "make-way"},
		{"leave the replaced primary stopped", "making-way", "stopped", ""},
		{"restart the replaced primary if no other server would archive its last WAL", "making-way", "unarchived unwritten stopped", "write"},
		{"restore an adopted cluster", "taken-over-restored", "older-copy stopped", "restore"},
		{"never roll back an adoption once failovers are possible", "taken-over", "did-not-start stopped", "start"},
		{"kill an adopted writable server when another node is the primary", "taken-over-standby", "did-not-start writable", "kill"},
	})
}
