// The entry point. index.d.ts documents the API, and the type checker compares this file with it.
"use strict";
const { Client } = require("./client");
const { Cluster } = require("./cluster");
const { ConfmanError, ConflictError, RestartNeeded } = require("./errors");
const { resolveOptions } = require("./options");

/** @type {typeof import("../index").createClient} */
const createClient = (options = {}) =>
  new Client(new Cluster(resolveOptions(options, process.env)));

module.exports = { createClient, ConfmanError, ConflictError, RestartNeeded };
