// The spellings of the values that the server derives from a record's fields. `with=record` adds them to a message.
export const ENVIRONMENT = "@record(environment)";
export const RELEASE = "@record(release)";
export const STATUS = "@record(status)";
export const USER = "@record(user)";
export const TRACE = "@record(trace)";
export const ROUTE = "@record(route)";
export const BROWSER = "@record(browser)";

/** The STATUS of a message about a request that failed, such as "502"; else "". */
export function failedStatusOf({ record }) {
  return Number(record?.status) >= 400 ? record.status : "";
}
