// What open clients have left to do when the process runs out of work.
"use strict";

/** @type {Set<() => void>} They share one listener, because Node warns of many. */
const tasks = new Set();
const runTasks = () => tasks.forEach((task) => task());

/** @param {() => void} task */
function onExit(task) {
  if (!tasks.size) process.on("beforeExit", runTasks);
  tasks.add(task);
}

/** @param {() => void} task */
function offExit(task) {
  tasks.delete(task);
  if (!tasks.size) process.off("beforeExit", runTasks);
}

module.exports = { offExit, onExit };
