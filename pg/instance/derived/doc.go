// Package derived finds stored data that depends on the results of functions, and that another version of PostgreSQL
// would compute differently: indexes on expressions, generated columns, check constraints and partition bounds. It has
// no list of the functions that have changed. It evaluates each object's expression on the real rows. An index
// passes only if its operator classes are known to be safe too. Findings.CheckBTrees adds the B-trees that the new
// version's amcheck does not accept.
//
// Compare takes the rows from one server, and needs only the schema on the other. Verify and Rebuild check and repair
// an object on the new version.
//
// The expressions call functions of the database's users. PostgreSQL runs those as the table's owner when it maintains
// a table, and so does this package; see sandbox. All sessions must be those of a superuser, with pg.SessionSettings.
package derived
