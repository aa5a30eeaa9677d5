// A Node.js worker with ten bugs, one for each job.
import * as Sentry from "@sentry/node";
import { actions } from "./cart.js";

type Order = Record<string, any>;

Sentry.init({ dsn: process.env.SENTRY_DSN });

function applyCoupon(order: Order): void {
  order.coupon = JSON.parse(order.code); // bug: applyCoupon
}

const jobs = {
  printLabel(order: Order): string {
    return order.parcel.code; // bug: printLabel
  },
  archive: async (order: Order): Promise<string> => {
    return new Date(order.time).toISOString(); // bug: archive
  },
};

async function work(): Promise<void> {
  for (const job of [...actions, applyCoupon, jobs.printLabel, jobs.archive]) {
    try {
      await job({});
    } catch (error) {
      Sentry.captureException(error);
    }
  }
  await Sentry.flush(30_000);
}

work();
