/* See pgtest.StandIn. */
#include "postgres.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "access/xlogrecovery.h"
#include "commands/user.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/guc.h"

PG_MODULE_MAGIC;

typedef struct
{
	Oid			database;
	int32		value;
} Change;

static bool preloaded;
static bool reject_passwords;

static FILE *
open_file(Oid database, const char *mode)
{
	FILE	   *file = fopen(psprintf("base/%u/standin.0000000", database), mode);

	if (file == NULL)
		elog(ERROR, "could not open the file of standin: %m");
	return file;
}

/* The file has the size of a page, but not its format. */
static void
apply(const Change *change)
{
	int32		page[BLCKSZ / sizeof(int32)];
	FILE	   *file = open_file(change->database, "w");

	for (int i = 0; i < lengthof(page); i++)
		page[i] = change->value;
	if (fwrite(page, sizeof page, 1, file) != 1 || fclose(file) != 0)
		elog(ERROR, "could not write the file of standin: %m");
}

static void
redo(XLogReaderState *record)
{
	if (StandbyMode)
		apply((Change *) XLogRecGetData(record));
}

static void
describe(StringInfo text, XLogReaderState *record)
{
}

static const char *
identify(uint8 info)
{
	return "SET";
}

static RmgrData manager = {.rm_name = "standin", .rm_redo = redo, .rm_desc = describe, .rm_identify = identify};

static void
check_password(const char *role, const char *password, PasswordType type, Datum until, bool forever)
{
	if (reject_passwords)
		elog(ERROR, "standin rejects this password");
}

PGDLLEXPORT void _PG_init(void);

void
_PG_init(void)
{
	preloaded = process_shared_preload_libraries_in_progress;
	if (!preloaded)
		return;
	RegisterCustomRmgr(MANAGER_ID, &manager);
	DefineCustomBoolVariable("standin.reject_passwords", "", NULL, &reject_passwords, false, PGC_SIGHUP, 0,
							 NULL, NULL, NULL);
	check_password_hook = check_password;
}

static void
require_preloading(void)
{
	if (!preloaded)
		elog(ERROR, "standin must be preloaded");
}

PG_FUNCTION_INFO_V1(standin_set);
Datum
standin_set(PG_FUNCTION_ARGS)
{
	Change		change = {MyDatabaseId, PG_GETARG_INT32(0)};

	require_preloading();
	apply(&change);
	XLogBeginInsert();
	XLogRegisterData((char *) &change, sizeof change);
	XLogFlush(XLogInsert(MANAGER_ID, 0));
	PG_RETURN_INT32(change.value);
}

PG_FUNCTION_INFO_V1(standin_get);
Datum
standin_get(PG_FUNCTION_ARGS)
{
	FILE	   *file = open_file(MyDatabaseId, "r");
	int32		value;

	if (fread(&value, sizeof value, 1, file) != 1 || fclose(file) != 0)
		elog(ERROR, "could not read the file of standin");
	PG_RETURN_INT32(value);
}

PG_FUNCTION_INFO_V1(standin_compare);
Datum
standin_compare(PG_FUNCTION_ARGS)
{
	int32		a = PG_GETARG_INT32(0);
	int32		b = PG_GETARG_INT32(1);

	require_preloading();
	PG_RETURN_INT32((a > b) - (a < b));
}
