-- Drops the subscriptions of a database that was just loaded, and leaves their slots on other servers alone.
select format('alter subscription %I set (slot_name = none)', subname), format('drop subscription %I', subname)
from pg_subscription where subdbid = (select oid from pg_database where datname = current_database()) \gexec
