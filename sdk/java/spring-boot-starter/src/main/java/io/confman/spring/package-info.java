/** Spring Boot's {@code spring.config.import=confman:PREFIX}. See {@link LiveProperties}. */
package io.confman.spring;
