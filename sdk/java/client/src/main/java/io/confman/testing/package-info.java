/** A test double, so that an application's unit tests need no server. */
package io.confman.testing;
