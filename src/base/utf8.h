/* utf8: the former place of utf8_prefix. */
#pragma once
#include "base/text.h"
