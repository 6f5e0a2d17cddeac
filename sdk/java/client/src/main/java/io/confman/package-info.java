/** A client of confman: typed configs with live reload, and services. See {@link Confman}. */
package io.confman;
